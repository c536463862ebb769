// This program makes the pictures in docs/images. It runs a server under a light load until the charts are full, which
// takes a quarter of an hour. Run it with `node screenshots.js` after `scripts/test browser`.
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { start } from '../node/server.js'
import { commands, open } from './browser.js'

const LOAD_MS = 15 * 60_000
const KEYS_PER_PREFIX = 100_000
const KINDS = [
  { prefix: 'product', bytes: 900, ttl: 3600 },
  { prefix: 'page', bytes: 2500, ttl: 600 },
  { prefix: 'session', bytes: 350, ttl: 120 },
  { prefix: 'cart', bytes: 500, ttl: 300 },
  { prefix: 'stock', bytes: 8, ttl: 30 }
]
const PICTURES = {
  'console.png': { viewport: { width: 1280, height: 720 } },
  'console-phone.png': { viewport: { width: 390, height: 720 }, colorScheme: 'dark' }
}

/** Reads keys of skewed popularity, and stores those that are missing. */
async function readThrough (server, count) {
  const items = Array.from({ length: count }, (_, index) => {
    const kind = KINDS[index % KINDS.length]
    return { ...kind, key: `${kind.prefix}:${Math.floor(KEYS_PER_PREFIX ** Math.random())}` }
  })
  const values = await commands(server, items.map(({ key }) => ['GET', key]))
  const writes = items.filter((_, index) => values[index] === null).map(({ key, bytes, ttl }) => ['SET', key, 'x'.repeat(bytes), 'EX', ttl])
  if (writes.length > 0) await commands(server, writes)
}

async function takePictures (server) {
  const browser = await open()
  try {
    for (const [name, options] of Object.entries(PICTURES)) {
      const page = await browser.newPage({ deviceScaleFactor: 1.5, ...options })
      await page.goto(`${server.url}/console`)
      await sleep(8000)
      await page.screenshot({ path: fileURLToPath(new URL(`../../../docs/images/${name}`, import.meta.url)) })
      await page.close()
    }
  } finally {
    await browser.close()
  }
}

const server = await start({ maxmemory: '96mb' })
try {
  const done = new AbortController()
  const pictures = sleep(LOAD_MS).then(() => takePictures(server)).finally(() => done.abort())
  while (!done.signal.aborted) {
    const wave = Math.sin(Date.now() / 70_000) + Math.sin(Date.now() / 17_000) / 3
    await Promise.all([readThrough(server, Math.round(250 + 70 * wave)), sleep(100)])
  }
  await pictures
} finally {
  await server.stop()
}
