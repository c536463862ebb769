// Tests the console in a real browser, against a real server under load.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import fs from 'node:fs/promises'
import http from 'node:http'
import net from 'node:net'
import os from 'node:os'
import path from 'node:path'
import { after, before, test } from 'node:test'
import { freePort, start } from '../node/server.js'
import { commands, info, open } from './browser.js'
import { load } from './load.js'

const VIEWS = ['overview', 'keys', 'clients', 'slow', 'settings', 'command', 'classes']

let browser, server
before(async () => {
  browser = await open()
  server = await start({ 'slowlog-log-slower-than': 0 })
})
after(async () => {
  await browser.close()
  await server.stop()
})

/**
 * Runs `use` with a page of its own. Checks that the page contacts only its own server and reports no errors.
 */
async function visit (use, { at = server, options = {}, mayFail = false } = {}) {
  const context = await browser.newContext({ viewport: { width: 1280, height: 900 }, ...options })
  const page = await context.newPage()
  const wrong = []
  page.setDefaultTimeout(60_000)
  page.on('pageerror', error => wrong.push(error.message))
  page.on('dialog', dialog => { wrong.push(dialog.message()); dialog.dismiss() })
  page.on('console', message => {
    if (message.text().includes('Content Security Policy')) wrong.push(message.text())
  })
  page.on('request', request => {
    if (!request.url().startsWith(at.url)) wrong.push(`asked ${request.url()}`)
  })
  try {
    await page.goto(`${at.url}/console`)
    await use(page)
    if (!mayFail) assert.deepEqual(await page.locator('.banner:visible').allTextContents(), [])
    assert.deepEqual(wrong, [])
  } finally {
    await context.close()
  }
}

/** Every number that the page names as INFO does. */
const readings = page => page.evaluate(() => ({
  fields: Object.fromEntries([...document.querySelectorAll('data[data-field]')].map(one => [one.dataset.field, Number(one.value)])),
  lanes: [...document.querySelectorAll('#lanes tbody tr')].map(row =>
    Object.fromEntries([...row.querySelectorAll('[data-field]')].map(cell => [cell.dataset.field, Number(cell.dataset.value)])))
}))

/** These fields can fall. All others in INFO only grow. */
const GAUGES = ['instantaneous_ops_per_sec', 'used_memory', 'used_memory_rss', 'ops_per_sec', 'memory', 'keys', 'resident_keys']

function within (name, shown, earlier, later) {
  const slack = GAUGES.includes(name) ? 0.5 : 0
  const [least, most] = [Math.min(earlier, later) * (1 - slack), Math.max(earlier, later) * (1 + slack)]
  assert.ok(shown >= least && shown <= most, `${name}: ${shown} is shown, INFO has ${earlier} and then ${later}`)
}

test('every number is that of INFO, under load and after it', async () => {
  const clients = load(server.port)
  await visit(async page => {
    // The server looks at its latencies every five seconds.
    await page.waitForFunction(() => Number(document.querySelector('[data-field=latency_p99_us]')?.value) > 0)
    await page.waitForFunction(() => document.querySelector('[data-field=instantaneous_ops_per_sec]').value > 100)
    // The memory of buffers can be anything between two readings.
    const isOfInfo = name => !/_per_second$|_us$|^hit_ratio$|^name$|^resident_(?!keys)/.test(name)
    const earlier = await info(server)
    const moment = await page.evaluate(() => document.querySelector('data[data-field=total_commands_processed]').value)
    await page.waitForFunction(moment => document.querySelector('data[data-field=total_commands_processed]').value !== moment, moment)
    const shown = await readings(page)
    const later = await info(server)
    const names = Object.keys(shown.fields).filter(isOfInfo)
    assert.ok(names.length >= 11, `${names}`)
    for (const name of names) within(name, shown.fields[name], Number(earlier.fields[name]), Number(later.fields[name]))
    assert.equal(shown.lanes.length, 2)
    for (const [index, lane] of shown.lanes.entries()) {
      for (const name of Object.keys(lane).filter(name => name !== 'name')) {
        within(name, lane[name], Number(earlier.lanes[index][name]), Number(later.lanes[index][name]))
      }
    }
    const shares = await page.locator('#lanes .bar .fill').evaluateAll(fills => fills.map(fill => parseFloat(fill.style.width)))
    assert.equal(Math.round(shares[0] + shares[1]), 100, 'the bars are shares of all commands')
    // These values are derived, so they are not fields of INFO.
    const { hit_ratio: ratio, latency_p50_us: p50, latency_p95_us: p95, latency_p99_us: p99 } = shown.fields
    assert.ok(ratio > 0.2 && ratio <= 1, `${ratio}`)
    assert.ok(p50 > 0 && p50 <= p95 && p95 <= p99, `${p50} ${p95} ${p99}`)

    await clients.end()
    await page.waitForFunction(() => document.querySelector('data[data-field=instantaneous_ops_per_sec]').value < 50)
    const rest = await readings(page)
    const { fields } = await info(server)
    for (const name of ['keyspace_hits', 'keyspace_misses', 'evicted_keys', 'maxmemory']) {
      assert.equal(rest.fields[name], Number(fields[name]), name)
    }
  })
})

test('a count of one has a label in the singular', async t => {
  const own = await start({})
  t.after(() => own.stop())
  await visit(async page => {
    for (const [count, label] of [[1, 'miss'], [2, 'misses']]) {
      await commands(own, [['GET', 'absent']])
      assert.equal(await page.locator(`data[data-field=keyspace_misses][value="${count}"] + span`).textContent(), label)
    }
  }, { at: own })
})

const HOSTILE = ['<img src=x onerror=alert(1)>', '"><script>alert(2)</script>', '=cmd|\' /C calc\'!A0', '\u202egnp.exe', '{{7*7}}', '..', 'a b\tc\nd']

test('names and values that hold HTML are text everywhere', async () => {
  const long = 'n'.repeat(64 << 10)
  await commands(server, [
    ...HOSTILE.flatMap(text => [['SET', `h:${text}`, text], ['HSET', `hh:${text}`, text, text]]),
    ['SET', `long:${long}`, 'v'], ['SET', 'big', 'x'.repeat(3 << 20)], ['CLIENT', 'SETNAME', '<b>name</b>']
  ])
  await fetch(`${server.url}/set/h:%FF%00%FE/%FF%01`, { method: 'POST' })
  await visit(async page => {
    for (const view of VIEWS) {
      await page.evaluate(view => { location.hash = view }, view)
      await page.waitForTimeout(300)
    }
    await page.evaluate(() => { location.hash = 'keys' })
    const find = async pattern => {
      await page.getByLabel('Key or pattern').fill(pattern)
      await page.getByRole('button', { name: 'Find', exact: true }).click()
    }
    for (const text of HOSTILE.slice(0, 5)) {
      await find(`h:${text}`)
      const shown = text.replace('\u202e', '\\u{202e}')
      await page.locator('table[aria-label=Keys] tr.open', { hasText: `h:${shown}` }).click()
      await page.locator('.value pre', { hasText: shown }).waitFor()
    }
    await find('h:\\xff\\x00\\xfe')
    await page.locator('table[aria-label=Keys] tr.open', { hasText: 'h:\\xff' }).click()
    await page.locator('.value pre', { hasText: '\\xff\\x01' }).waitFor()
    await find('long:*')
    await page.locator('tr.open', { hasText: 'long:nnn' }).click()
    await page.locator('.value pre', { hasText: 'v' }).waitFor()
    await find('big')
    await page.locator('tr.open', { hasText: 'big' }).click()
    await page.getByText('The first 64 KB of 3 MB.').waitFor()
    assert.ok(await page.evaluate(() => document.body.textContent.length) < 200_000)
    assert.equal(await page.locator('main img, main script, main b').count(), 0)
  })
})

test('each type is shown as what it is', async () => {
  await commands(server, [
    ['SET', 't:json', '{"dark":true,"tags":["a"]}', 'EX', '45000'],
    ['HSET', 't:hash', 'mail', 'ada@example.com'], ['HEXPIRE', 't:hash', '1000', 'FIELDS', '1', 'mail'],
    ['RPUSH', 't:list', 'first', 'second'], ['SADD', 't:set', 'member'], ['ZADD', 't:zset', '1.5', 'ada', '40', 'bob'],
    ['XADD', 't:stream', '1700000000000-0', 'kind', 'signup'], ['XGROUP', 'CREATE', 't:stream', 'mailers', '0']
  ])
  await visit(async page => {
    await page.evaluate(() => { location.hash = 'keys' })
    await page.getByLabel('Key or pattern').fill('t:*')
    await page.getByRole('button', { name: 'Find', exact: true }).click()
    for (const [key, ...texts] of [
      ['t:json', 'string', '"dark": true,', 'in 12 h'], ['t:hash', 'mail', 'ada@example.com', 'in 1000 s'],
      ['t:list', '0first', '1second'], ['t:set', 'member'], ['t:zset', '40bob', '1.5ada'],
      ['t:stream', '1700000000000-0', 'kindsignup', 'mailers']
    ]) {
      await page.locator('table[aria-label=Keys] tr.open', { hasText: key }).click()
      await page.locator('.value h2', { hasText: key }).waitFor()
      const shown = (await page.locator('.value').textContent()).replace(/in 9\d\d s/, 'in 1000 s')
      for (const text of texts) assert.ok(shown.includes(text), `${key} shows ${text}: ${shown}`)
    }
  })
})

test('it writes only when asked to', async () => {
  await commands(server, [['SET', 'w:text', 'before', 'EX', '1000']])
  const changes = async () => (await info(server)).fields.rdb_changes_since_last_save
  const begin = await changes()
  await visit(async page => {
    for (const view of VIEWS) {
      await page.evaluate(view => { location.hash = view }, view)
      await page.waitForTimeout(200)
    }
    await page.evaluate(() => { location.hash = 'keys' })
    await page.getByLabel('Key or pattern').fill('w:text')
    await page.keyboard.press('Enter')
    await page.locator('tr.open', { hasText: 'w:text' }).click()
    await page.getByRole('button', { name: 'Change' }).click()
    await page.getByLabel('New value').fill('after')
    assert.equal(await changes(), begin, 'looking changes nothing')

    await commands(server, [['SET', 'w:text', 'meanwhile', 'KEEPTTL']])
    await page.getByRole('button', { name: 'Save value' }).click()
    await page.getByText('Another client has changed the value').waitFor()
    assert.deepEqual(await commands(server, [['GET', 'w:text']]), ['meanwhile'])

    await page.getByRole('button', { name: 'Reload' }).click()
    await page.getByRole('button', { name: 'Change' }).click()
    await page.getByLabel('New value').fill('after')
    await page.getByRole('button', { name: 'Save value' }).click()
    await page.locator('.value pre', { hasText: 'after' }).waitFor()
    const [value, ttl] = await commands(server, [['GET', 'w:text'], ['TTL', 'w:text']])
    assert.deepEqual([value, ttl > 900], ['after', true])

    await page.getByRole('button', { name: 'Change' }).click()
    await page.getByRole('button', { name: 'Delete' }).click()
    assert.deepEqual(await commands(server, [['EXISTS', 'w:text']]), [1], 'it asks first')
    await page.getByRole('button', { name: 'Yes, delete it' }).click()
    await page.getByText('The key no longer exists.').waitFor()
    assert.deepEqual(await commands(server, [['EXISTS', 'w:text']]), [0])

    await page.evaluate(() => { location.hash = 'settings' })
    await page.getByLabel('Filter settings').fill('slowlog-max-len')
    await page.locator('tr.open', { hasText: 'slowlog-max-len' }).click()
    assert.match(await page.locator('tr.open', { hasText: 'slowlog-max-len' }).locator('.hint').innerText(), /slow log/)
    await page.getByLabel('New value').fill('77')
    await page.getByRole('button', { name: 'Apply' }).click()
    await page.locator('tr.open', { hasText: '77' }).waitFor()
    assert.deepEqual(await commands(server, [['CONFIG', 'GET', 'slowlog-max-len']]), [['slowlog-max-len', '77']])
  })
})

test('the keyboard is enough', async () => {
  await commands(server, [['SET', 'k:1', 'found by keys']])
  await visit(async page => {
    await page.waitForFunction(() => document.querySelector('#state').textContent === 'live')
    await page.keyboard.press('?')
    await page.getByRole('dialog', { name: 'Keyboard' }).getByText('Find a key').waitFor()
    await page.keyboard.press('Escape')
    await page.keyboard.press('2')
    await page.getByText('This server is not part of a cluster').waitFor()
    await page.keyboard.press('1')
    await page.locator('.lanes').focus()
    await page.keyboard.press('ArrowLeft')
    await page.locator('.here:visible').first().waitFor()
    await page.keyboard.press('/')
    await page.keyboard.type('k:1')
    await page.keyboard.press('Enter')
    await page.locator('tr.open', { hasText: 'k:1' }).waitFor()
    await page.keyboard.press('Tab')
    await page.keyboard.press('Tab')
    await page.keyboard.press('Tab')
    await page.keyboard.press('Enter')
    await page.locator('.value pre', { hasText: 'found by keys' }).waitFor()
    await page.keyboard.press(':')
    await page.keyboard.type('STRLEN "k:1"')
    await page.keyboard.press('Enter')
    await page.getByText('(integer) 13').waitFor()
  })
})

test('commands run in the database that was selected', async () => {
  await commands(server, [['SET', 'c:here', 'zero'], ['SELECT', '3'], ['SET', 'c:here', 'three'], ['SET', '', 'nameless']])
  await visit(async page => {
    await page.evaluate(() => { location.hash = 'command' })
    const input = page.getByRole('textbox', { name: 'Command' })
    const type = async line => {
      await input.fill(line)
      await page.keyboard.press('Enter')
    }
    const check = async (line, answer) => {
      await type(line)
      await page.waitForFunction(() => document.querySelector('.answers small').textContent !== '')
      assert.equal(await page.locator('.answers pre').first().textContent(), answer, line)
    }
    await check('GET c:here', 'zero')
    await check('SELECT 3', 'OK')
    await check('GET c:here', 'three')
    await check('SELECT 99', 'ERR DB index is out of range')
    await check('STRLEN c:here', '(integer) 5')
    assert.equal(await page.getByLabel('Database').inputValue(), '3')
    assert.equal(await page.locator('.answers code').first().textContent(), 'db 3> STRLEN c:here')
    await check('KEYS ""', '1) ""')
    for (const line of ['MULTI', 'subscribe news', 'client reply off']) {
      await type(line)
      await page.locator('.answers article', { hasText: line }).getByText('use redis-cli').waitFor()
    }
    await type('INFO server')
    const lines = (await page.locator('.answers pre', { hasText: 'redis_version' }).textContent()).split('\n')
    assert.ok(lines.includes('lanes:2'), `${lines}`)

    await type('BLPOP c:queue 0')
    await type('GET c:here')
    await page.getByText('The previous command is still waiting for its reply').waitFor()
    assert.equal(await input.inputValue(), 'GET c:here')
    await commands(server, [['SELECT', '3'], ['RPUSH', 'c:queue', 'job']])
    await page.locator('.answers pre', { hasText: '2) job' }).waitFor()
  })
})

test('key patterns and the largest keys cover all databases, and lead to their keys', async () => {
  const own = await start()
  const repeat = (length, command) => Array.from({ length }, (_, index) => command(index))
  const [markup] = HOSTILE
  await commands(own, [
    ['SELECT', '1'], ...repeat(500, id => ['SET', `:1:product:${id}`, 'v', 'EX', '9000']),
    ...repeat(20_000, id => ['GET', `:1:product:${id % 1000}`]),
    ['SELECT', '2'], ...repeat(500, id => ['SET', `<b>:${id}`, 'v']),
    ['SET', markup, 'x'.repeat(1 << 20), 'TAGS', '1', '<b>tag</b>'], ['SET', `[long]${'n'.repeat(2000)}`, 'x'.repeat(1 << 19)]
  ])
  await visit(async page => {
    const row = (table, hasText) => page.locator(`table[aria-label="${table}"] tr.open`, { hasText }).first()
    const products = row('Key patterns', ':1:product:*')
    await products.waitFor()
    const [, database, , keys, , ratio, evicted, lasting] = await products.locator('td').allTextContents()
    assert.deepEqual([database, evicted, lasting], ['1', '0', '0%'])
    assert.ok(Math.abs(keys - 500) < 150 && Math.abs(Number.parseFloat(ratio) - 50) < 25, `${keys} ${ratio}`)
    assert.match(await row('Key patterns', '<b>:*').textContent(), /–0100%$/)
    assert.equal(await page.locator('main img, main b').count(), 0)
    await products.click()
    await row('Keys', ':1:product:').waitFor()
    await page.goBack()
    await row('Largest keys', markup).click()
    await page.locator('.value dd', { hasText: '<b>tag</b>' }).waitFor()
    await page.goBack()
    await row('Largest keys', '[long]').click()
    await row('Keys', '[long]').waitFor()

    await commands(own, [['ACL', 'SETUSER', 'default', 'resetkeys', '~app:*']])
    await page.goto(`${own.url}/console`)
    await page.locator('#patterns').getByText('need the right to read all keys').waitFor()
    await page.locator('#lanes tbody tr').first().waitFor()
  }, { at: own }).finally(() => own.stop())
})

test('keys are found, changed and invalidated in the chosen database only', async () => {
  const own = await start()
  await commands(own, [['SELECT', '1'], ['MSET', 'd:1', 'one', 'd:2', 'two'], ['EVAL', 'redis.call("SET", "d:\\255", "v")', '0']])
  await visit(async page => {
    const click = name => page.getByRole('button', { name, exact: true }).click()
    await page.getByRole('link', { name: 'Keys' }).click()
    await page.getByText('No key in this database matches.').waitFor()
    await page.getByText('Other databases have keys: db 1 (3).').waitFor()
    await commands(own, [['MSET', 'd:1', 'zero', 'd:2', 'zero']])
    await page.getByLabel('Database').selectOption('1')
    await page.locator('tr.open', { hasText: 'd:\\xff' }).click()
    await page.getByText('binary arguments only to database 0').waitFor()
    await page.locator('tr.open', { hasText: 'd:1' }).click()
    await page.locator('.value pre', { hasText: 'one' }).waitFor()
    for (const name of ['Change', 'Delete', 'Yes, delete it']) await click(name)
    await page.getByText('The key no longer exists.').waitFor()
    await page.getByLabel('Database').selectOption('0')
    await page.getByText('Select a key to see its value.').waitFor()

    await page.getByRole('link', { name: 'Classes' }).click()
    await page.getByLabel('Invalidate by').selectOption('MATCH')
    await page.getByLabel('Database').selectOption('1')
    await page.getByLabel('What to invalidate').fill('d:*')
    await click('Invalidate')
    await page.getByText('Invalidate all keys that match d:* in database 1?').waitFor()
    await click('Yes, invalidate')
    await page.getByText('Invalidated 2 keys.').waitFor()
    assert.deepEqual(await commands(own, [['SELECT', '1'], ['DBSIZE']]), ['OK', 0])

    await commands(own, [['ACL', 'SETUSER', 'default', 'db=0']])
    for (const name of ['Invalidate', 'Yes, invalidate']) await click(name)
    await page.locator('[aria-label=Invalidate] .fault', { hasText: 'NOPERM' }).waitFor()
    assert.deepEqual(await commands(own, [['DBSIZE']]), [2])
  }, { at: own }).finally(() => own.stop())
})

test('the hottest keys are counted when asked for', async () => {
  const clients = load(server.port)
  await visit(async page => {
    await page.getByRole('button', { name: 'Measure for 10 s' }).click()
    await page.getByText('Measured for 10 s').waitFor()
    for (const name of ['CPU time', 'network']) {
      const parts = await page.locator(`table[aria-label="${name}"] tbody td:nth-child(2)`).allTextContents()
      assert.equal(parts.length, 10, name)
      assert.ok(parts.every(part => Number.parseFloat(part) <= 100), `${name}: ${parts}`)
    }
    await page.locator('table[aria-label=network] tr.open', { hasText: 'shop:' }).first().click()
    await page.locator('.value h2', { hasText: 'shop:' }).waitFor()
  }).finally(() => clients.end())
})

test('the clients view finds a memcached client', async t => {
  const port = await freePort()
  const at = await start({ 'memcached-port': port })
  t.after(() => at.stop())
  const client = net.connect(port, '127.0.0.1')
  client.write('get greeting\r\n')
  await once(client, 'data')
  await visit(async page => {
    await page.locator('#views a[href="#clients"]').click()
    await page.getByLabel('Filter clients').fill('memcached')
    await page.locator('tr', { hasText: `127.0.0.1:${client.localPort}` }).getByText('memcached').waitFor()
  }, { at }).finally(() => client.destroy())
})

test('the classes view shows hit ratios and the health of origins', async t => {
  const origin = http.createServer((request, response) => response.writeHead(request.url === '/good' ? 200 : 500).end('v'))
  await once(origin.listen(0, '127.0.0.1'), 'listening')
  t.after(() => origin.close())
  const directory = await fs.mkdtemp(path.join(os.tmpdir(), 'ringlane-'))
  t.after(() => fs.rm(directory, { recursive: true }))
  const config = path.join(directory, 'ringlane.toml')
  await fs.writeFile(config, `[origin.api]\nurl = "http://127.0.0.1:${origin.address().port}/{key}"\ntimeout = "30s"\n`)
  const backed = await start({ config })
  await visit(async page => {
    await page.getByRole('link', { name: 'Classes' }).click()
    await page.getByText('There is no class.').waitFor()
    await commands(backed, [['CLASS', 'SET', 'user', 'user:', 'origin', 'api'], ['CLASS', 'SET', 'page', '<b>:', 'ttl', '1h']])
    await commands(backed, [['SET', '<b>:1', 'v'], ...[1, 1, 1, 2].map(id => ['GET', `<b>:${id}`]), ['GET', 'user:good']])
    await page.locator('table[aria-label=Classes] tr', { hasText: 'prefix <b>:, ttl 1h' }).getByText('75.0%').waitFor()
    const health = page.locator('table[aria-label=Origins] tr', { hasText: 'api' })
    await health.getByText('healthy', { exact: true }).waitFor()
    assert.equal((await fetch(`${backed.url}/cache/user:bad`)).status, 502)
    await health.getByText('failing', { exact: true }).waitFor()
    await health.getByText('500').waitFor()
  }, { at: backed }).finally(() => backed.stop())
})

test('the overview shows the links to other regions and their errors', async () => {
  const [us, eu] = await Promise.all(['us', 'eu'].map(region => start({ region })))
  await visit(async page => {
    const panel = page.locator('#regions')
    await page.locator('#lanes').waitFor()
    assert.equal(await panel.isVisible(), false)
    await commands(us, [['REGION', 'ADD', 'eu', `redis://127.0.0.1:${eu.port}`], ['REGION', 'ADD', 'loop', `redis://127.0.0.1:${us.port}`]])
    await panel.locator('tr', { hasText: 'eu' }).getByText('up', { exact: true }).waitFor()
    await panel.locator('tr', { hasText: 'loop' }).locator('.fault').waitFor()
    await panel.getByText('this region itself').waitFor()
    assert.equal(await page.getByRole('link', { name: 'Cluster' }).isVisible(), false)
    await commands(us, [['REGION', 'REMOVE', 'eu'], ['REGION', 'REMOVE', 'loop']])
    await panel.waitFor({ state: 'hidden' })
  }, { at: us }).finally(() => Promise.all([us.stop(), eu.stop()]))
})

test('cold values and compression are shown once they are in use', async () => {
  await visit(async page => {
    await page.locator('#lanes').waitFor()
    assert.equal(await page.locator('#cold:visible, #compression:visible').count(), 0)
  })
  const small = await start({ maxmemory: '16mb', loglevel: 'nothing', 'cold-size': '256mb', 'cold-read-timeout': 60_000 })
  const field = async name => Number((await info(small)).fields[name])
  const repeat = (length, command) => commands(small, Array.from({ length }, (_, index) => command(index)))
  await visit(async page => {
    await commands(small, [['CLASS', 'SET', 'page', 'page:', 'compression', 'yes']])
    while (await field('compressed_keys') === 0) await repeat(2000, index => ['SET', `page:${index}`, `<li>item ${index}</li>`.repeat(20)])
    await page.locator('#compression [data-field=compression_ratio]').getByText('×').waitFor()
    await page.getByRole('link', { name: 'Classes' }).click()
    await page.locator('table[aria-label=Classes] tr', { hasText: 'page:' }).getByText(/^[\d.]+×$/).waitFor()
    await page.getByRole('link', { name: 'Overview' }).click()

    for (let round = 0; await field('cold_fetches') === 0; round++) {
      await repeat(100, index => ['SET', `${round}:${index}`, 'x'.repeat(10_000)])
      await repeat(round + 1, index => ['GET', `${index}:${round % 100}`])
    }
    for (const name of ['cold_hits', 'memory_hits', 'cold_file_bytes']) {
      assert.ok(await field(name) > 0, name)
      await page.locator(`#cold [data-field=${name}][value="${await field(name)}"]`).waitFor()
    }
    await page.setViewportSize({ width: 360, height: 740 })
    assert.ok(await page.locator('#cold').evaluate(panel => panel.scrollWidth <= panel.clientWidth))
  }, { at: small }).finally(() => small.stop())
})

test('keys are invalidated after a confirmation', async () => {
  await commands(server, [['CLASS', 'SET', 'item', 'i:']])
  await visit(async page => {
    await page.getByRole('link', { name: 'Classes' }).click()
    for (const [label, text, message, left] of [
      ['Tags', 'a, b', 'Invalidated all keys with any of the tags a, b.', 1],
      ['Class', 'item', 'Invalidated all keys of the class item.', 0],
      ['Key', 'i:1', 'Invalidated 1 key.', 1],
      ['Pattern', 'i:*', 'Invalidated 2 keys.', 0],
      ['Class', 'none', 'ERR no such class', 2]
    ]) {
      await commands(server, [['SET', 'i:1', 'v', 'TAGS', '1', 'b'], ['SET', 'i:2', 'v']])
      await page.getByLabel('Invalidate by').selectOption({ label })
      await page.getByLabel('What to invalidate').fill(text)
      await page.keyboard.press('Enter')
      await page.getByRole('button', { name: 'Cancel' }).click()
      assert.deepEqual(await commands(server, [['EXISTS', 'i:1', 'i:2']]), [2], label)
      await page.getByRole('button', { name: 'Invalidate', exact: true }).click()
      await page.getByRole('button', { name: 'Yes, invalidate' }).click()
      await page.getByText(message).waitFor()
      assert.deepEqual(await commands(server, [['EXISTS', 'i:1', 'i:2']]), [left], label)
    }
  })
})

test('an alert tells its value with its unit', async () => {
  const alert = (name, value, threshold) => ({ name, value, threshold, state: 'firing', since_unix_ms: 0, summary: 'Why.' })
  await visit(async page => {
    // Most begin only after a minute.
    await page.route('**/alerts', route => route.fulfill({ json: [alert('latency', 12_345.6, 10_000), alert('memory', 0.97, 0.95), alert('hangs', 2, 1)] }))
    await page.locator('.alerts li').first().waitFor()
    const texts = await page.locator('.alerts li').allTextContents()
    assert.deepEqual(texts.map(text => text.replace(/\d\d:\d\d:\d\d/, 'then')), [
      'latency: 12.3 ms, since then. Why. Threshold: 10 ms.',
      'memory: 97.0%, since then. Why. Threshold: 95.0%.',
      'hangs: 2, since then. Why. Threshold: 1.'
    ])
  })
})

const axe = readFileSync(new URL('node_modules/axe-core/axe.min.js', import.meta.url), 'utf8')

for (const [width, colorScheme] of [[360, 'dark'], [1280, 'light']]) {
  test(`it fits ${width} pixels, and can be read in the ${colorScheme}`, async () => {
    await commands(server, [['FLUSHALL'], ['SET', 'a-long-name-before-its-first-colon:1', 'x'.repeat(5000)], ['SET', '', 'nameless']])
    await visit(async page => {
      await page.evaluate(axe)
      for (const view of VIEWS) {
        await page.evaluate(view => { location.hash = view }, view)
        await page.locator(`#views [aria-current][href="#${view}"]`).waitFor()
        await page.waitForTimeout(400)
        assert.ok(await page.evaluate(() => document.scrollingElement.scrollWidth <= innerWidth), `${view} is too wide`)
        const link = await page.locator('#views [aria-current]').boundingBox()
        assert.ok(link.x >= 0 && link.x + link.width <= width, `the link of ${view} is cut`)
        if (view === 'overview') {
          await page.locator('#patterns tbody tr').first().waitFor()
          const cut = await page.evaluate(() => [...document.querySelectorAll('.table')].filter(one => one.scrollWidth > one.clientWidth).map(one => one.textContent))
          assert.deepEqual(cut, [])
        }
        const { violations } = await page.evaluate(() => window.axe.run({ resultTypes: ['violations'] }))
        assert.deepEqual(violations.map(({ id, nodes }) => [id, nodes[0].html]), [], view)
      }
    }, { options: { viewport: { width, height: 740 }, colorScheme } })
  })
}

test('a restricted user sees its own keys, and is told what it may not see', async () => {
  const closed = await start({ requirepass: 'secret' })
  try {
    await commands(closed, [['ACL', 'SETUSER', 'zoé', 'on', '>hers', '~app:*', '+@read'], ['MSET', 'app:1', 'mine', 'other:1', 'theirs']], 'secret')
    await visit(async page => {
      const dialog = page.getByRole('dialog', { name: 'Sign in' })
      const signIn = async (name, password) => {
        await dialog.getByLabel('User name').fill(name)
        await dialog.getByLabel('Password').fill(password)
        await page.keyboard.press('Enter')
      }
      await signIn('zoé', 'wrong')
      await dialog.getByText('The name or password is incorrect').waitFor()
      await signIn('zoé', 'hers')
      for (const [view, command] of [['overview', 'info'], ['clients', 'client'], ['slow', 'slowlog'], ['settings', 'config'], ['classes', 'class']]) {
        await page.locator(`#views a[href="#${view}"]`).click()
        await page.getByText(new RegExp(`NOPERM .*'${command}`)).first().waitFor()
      }
      await page.locator('#views a[href="#keys"]').click()
      await page.getByText('app:1').click()
      await page.locator('.value').getByText('mine').waitFor()
      assert.equal(await page.getByText('other:1').count(), 0)
      assert.deepEqual(await page.locator('.banner:visible').allTextContents(), [])
      await page.getByRole('button', { name: 'zoé' }).click()
      await signIn('', 'secret')
      await page.getByText('other:1').waitFor()
    }, { at: closed })
  } finally {
    await closed.stop()
  }
})

test('a password is asked for once, and kept for the tab alone', async () => {
  const closed = await start({ requirepass: 'sécret' })
  try {
    await visit(async page => {
      const dialog = page.getByRole('dialog', { name: 'Sign in' })
      for (const [word, isRight] of [['wrong', false], ['sécret', true]]) {
        await dialog.getByLabel('Password').fill(word)
        await page.keyboard.press('Enter')
        if (isRight) await page.locator('.track').first().waitFor()
        else await dialog.getByText('The password is incorrect').waitFor()
      }
      await page.waitForFunction(() => document.querySelector('#state').textContent === 'live')
      await page.reload()
      await page.waitForFunction(() => document.querySelector('#state').textContent === 'live')
      assert.equal(await dialog.isVisible(), false)
      assert.equal(await page.evaluate(() => localStorage.length + document.cookie.length), 0)
    }, { at: closed })
    await visit(page => page.getByRole('dialog', { name: 'Sign in' }).waitFor(), { at: closed })
  } finally {
    await closed.stop()
  }
})

test('the console notices a stopped server and reconnects', async () => {
  const first = await start()
  const port = Number(new URL(first.url).port)
  let second
  await visit(async page => {
    await page.waitForFunction(() => document.querySelector('#state').textContent === 'live')
    await first.stop()
    await page.getByText('Trying again.').waitFor()
    assert.equal(await page.locator('#state').textContent(), 'no response')
    second = await start({ 'http-port': port })
    await page.waitForFunction(() => document.querySelector('#state').textContent === 'live')
  }, { at: first }).finally(() => second?.stop())
})

test('a node that is not ready says why', async () => {
  const directory = await fs.mkdtemp(path.join(os.tmpdir(), 'ringlane-'))
  const ports = [await freePort(), await freePort()]
  const node = await start({ port: ports[0], join: ports.map(port => `127.0.0.1:${port}`).join(), dir: directory, 'shutdown-timeout': 1 })
  try {
    await visit(async page => {
      await page.locator('#state.unready', { hasText: 'this node has found no cluster yet' }).waitFor()
      await page.getByRole('link', { name: 'Cluster' }).click()
      await page.getByText('No cluster yet:').waitFor()
    }, { at: node, mayFail: true })
  } finally {
    await node.stop()
    await fs.rm(directory, { recursive: true })
  }
})

test('the cluster view shows the nodes and the primaries of the shards', async () => {
  const directory = await fs.mkdtemp(path.join(os.tmpdir(), 'ringlane-'))
  const ports = [await freePort(), await freePort()]
  const join = ports.map(port => `127.0.0.1:${port}`).join()
  const nodes = await Promise.all(ports.map(port => start({ port, join, dir: directory, 'shutdown-timeout': 1 })))
  try {
    await visit(async page => {
      await page.getByText('OK: 2 nodes, 1,024 shards: all are fully replicated.').waitFor()
      await page.getByRole('link', { name: 'Cluster' }).click()
      const primaries = await page.locator('table[aria-label=Nodes] tbody tr td:nth-child(3)').allTextContents()
      assert.equal(primaries.map(Number).reduce((sum, count) => sum + count), 1024, `${primaries}`)
      await page.getByText(/^The cluster holds up to .+ of data; 127\.0\.0\.1:\d+ limits it\.$/).waitFor()
      await page.locator('table[aria-label=Nodes] tbody td:nth-child(6)', { hasText: / of / }).nth(1).waitFor()
      const hottest = page.locator('table[aria-label="Hottest shards"] tbody tr').first()
      const reads = setInterval(() => commands(nodes[0], [['GET', 'foo']]), 200)
      await hottest.waitFor().finally(() => clearInterval(reads))
      assert.match(await hottest.textContent(), /^76112176 to 12191127\.0\.0\.1:/)
      await page.locator('.shards').hover()
      await page.getByText(/^Slots \d+ to \d+ have their primary on 127\.0\.0\.1:\d+\.$/).waitFor()
    }, { at: nodes[0], mayFail: true })
  } finally {
    await Promise.all(nodes.map(node => node.stop()))
    await fs.rm(directory, { recursive: true })
  }
})
