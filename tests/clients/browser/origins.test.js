// Tests what the console shows about origins, at a node other than the one that has the problem.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import fs from 'node:fs/promises'
import http from 'node:http'
import os from 'node:os'
import path from 'node:path'
import { test } from 'node:test'
import { freePort, start } from '../node/server.js'
import { commands, info, open } from './browser.js'

const MARKUP = '<img src=x onerror=alert(1)>'

/** Starts an origin that answers with `status`, and two nodes that write behind to it. */
async function backedCluster (t) {
  const origin = { status: 422, taken: [] }
  const service = http.createServer((request, response) => {
    if (origin.status === 204) origin.taken.push(request.url)
    request.resume().on('end', () => response.writeHead(origin.status).end())
  })
  await once(service.listen(0, '127.0.0.1'), 'listening')
  const dir = await fs.mkdtemp(path.join(os.tmpdir(), 'ringlane-'))
  const config = path.join(dir, 'ringlane.toml')
  await fs.writeFile(config, `[origin.api]\nurl = "http://127.0.0.1:${service.address().port}/{key}"\ntimeout = "30s"\n` +
    '[class.order]\nprefix = "order:"\norigin = "api"\nwrite = "behind"\n')
  const ports = [await freePort(), await freePort()]
  const join = ports.map(port => `127.0.0.1:${port}`).join()
  const nodes = await Promise.all(ports.map(port => start({ config, port, join, dir, lanes: 1, 'alert-outbox': 1 })))
  t.after(async () => {
    await Promise.all(nodes.map(node => node.kill()))
    service.close()
    await fs.rm(dir, { recursive: true })
  })
  return { origin, nodes }
}

test('refused and undelivered writes show at another node, where they are retried and discarded', async t => {
  const { origin, nodes } = await backedCluster(t)
  const browser = await open()
  t.after(() => browser.close())
  const page = await browser.newPage()
  const wrong = []
  page.setDefaultTimeout(60_000)
  page.on('pageerror', error => wrong.push(error.message))
  page.on('dialog', dialog => { wrong.push(dialog.message()); dialog.dismiss() })
  await page.goto(`${nodes[0].url}/console`)
  await page.getByText('OK: 2 nodes, 1,024 shards: all are fully replicated.').waitFor()

  // All keys are in one slot, and one of them is not text.
  await commands(nodes[0], ['a', 'b', MARKUP].map(name => ['SET', `order:{1}${name}`, MARKUP]))
  assert.ok((await fetch(`${nodes[0].url}/cache/order:%7B1%7D%FF`, { method: 'PUT', body: 'binary' })).ok)
  const [{ fields }] = await Promise.all(nodes.map(info))
  const [primary, other] = Number(fields.undelivered_writes) + Number(fields.origin_refused_writes) > 0 ? nodes : nodes.toReversed()
  const address = `127.0.0.1:${primary.port}`
  await page.goto(`${other.url}/console`)
  await page.locator('.alerts').getByText(`origin-refusals on ${address}: 4,`).waitFor()

  await page.getByRole('link', { name: 'Classes' }).click()
  const panel = page.locator('#refused')
  const row = text => panel.locator('tr', { has: page.getByText(`order:{1}${text}`, { exact: true }) })
  const confirm = async (place, name, result) => {
    await place.getByRole('button', { name, exact: true }).click()
    await panel.getByRole('button', { name: /^Yes/ }).click()
    await panel.getByText(result).waitFor()
  }
  await row(MARKUP).getByText('HTTP status 422').waitFor()
  await row('a').getByText(MARKUP, { exact: true }).waitFor()
  assert.equal(await page.locator('#view img').count(), 0)
  await confirm(row('\\xff'), 'Discard', 'Discarded 1 write.')

  origin.status = 503
  await confirm(row(MARKUP), 'Retry', 'Retried 1 write.')
  await page.locator('table[aria-label="Writes to origins"] tr', { hasText: `${address}12` }).waitFor()
  await page.locator('table[aria-label=Classes] td:nth-child(10)').getByText('1', { exact: true }).waitFor()
  await page.locator('table[aria-label=Origins]').getByText(`failing on ${address}`).waitFor()
  await page.getByRole('link', { name: 'Overview' }).click()
  await page.locator('.cluster.bad').getByText(/^DEGRADED: .*The alert outbox is firing/).waitFor()

  origin.status = 204
  await page.getByText('OK: 2 nodes').waitFor()
  assert.deepEqual(origin.taken.map(decodeURIComponent), [`/{1}${MARKUP}`])
  await page.getByRole('link', { name: 'Classes' }).click()
  await confirm(panel, 'Discard all', 'Discarded 2 writes.')
  await panel.getByText('No write is waiting').waitFor()
  assert.deepEqual(wrong, [])
})
