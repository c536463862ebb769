// The TypeScript package with every kind of client, against one server that has lane ports and a Sentinel port.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import net from 'node:net'
import { after, before, test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import v8 from 'node:v8'
import { Cache, LockBusyError, LockLostError, UnavailableError, UnknownOutcomeError } from 'ringlane'
import { freePort, start } from '../clients/node/server.js'
import { KINDS, open } from './kinds.js'

const STANDALONE = KINDS.filter(kind => kind.endsWith('standalone'))
// Only what never comes takes so long.
const PATIENT = { lease: '180s', timeout: '180s' }

let server, ports, raw
before(async () => {
  const sentinel = await freePort()
  server = await start({ 'sentinel-port': sentinel })
  ports = { standalone: server.port, cluster: server.port, sentinel }
  raw = open('ioredis5-standalone', ports).client
})
after(async () => {
  raw.disconnect()
  await server.stop()
})

const check = (name, body) => test(name, { timeout: 180_000 }, async t => {
  await raw.flushall()
  await body(t)
})
const never = () => assert.fail('the value was computed')
const all = value => keys => new Map(keys.map(key => [key, value]))

async function connect (t, kind = STANDALONE[0], { options, at = ports, ...settings } = {}) {
  const { client, close, connected } = open(kind, at, options)
  t.after(close)
  await connected
  return new Cache(client, { ...PATIENT, ...settings })
}

async function until ({ signal }, isSo) {
  while (!await isSo()) await setTimeout(10, null, { signal })
}

async function isLeased (key) {
  const [state, , token] = await raw.call('LEASE.GET', key, 1000, 'WAIT', 0)
  if (token) await raw.call('LEASE.END', key, token)
  return state === 'busy'
}

const scriptCalls = async () => Number((await raw.info('commandstats')).match(/cmdstat_eval:calls=(\d+)/)?.[1] ?? 0)
const movedReplies = async () => (await raw.info('everything')).match(/moved_replies:(\d+)/)[1]

// The prefix is not its own glob pattern. node-redis 5 has no prefixes.
const keyPrefix = '[a]:'
const VARIANTS = [
  ...KINDS.map(kind => [kind, kind.startsWith('redis5') ? {} : { keyPrefix }]),
  ['ioredis5-cluster', { keyPrefix, enableAutoPipelining: true }],
  ['ioredis5-standalone', { enableAutoPipelining: true, stringNumbers: true }],
  ['ioredis6-standalone', { protocol: 2 }],
  ['ioredis6-standalone', { replyMapping: 'resp3' }],
  ['redis5-standalone', { RESP: 3 }],
  ['redis6-standalone', { RESP: 2 }]
]

for (const [kind, options] of VARIANTS) {
  check(`every operation works with ${kind} and ${JSON.stringify(options)}`, async t => {
    const cache = await connect(t, kind, { options, serializer: v8 })
    const prefix = options.keyPrefix ?? ''
    const value = { day: new Date(0) }
    const keys = Array.from({ length: 20 }, (_, number) => `item:${number}`)
    const moved = await movedReplies()
    await raw.call('CLASS', 'SET', 'items', `${prefix}item:`, 'ttl-max', '2h')
    t.after(() => raw.call('CLASS', 'DEL', 'items'))
    for (const invalidation of [{ keys }, { tags: ['all'] }, { classes: ['items'] }, { patterns: ['item:*'] }]) {
      assert.deepEqual(await cache.getOrCompute(keys[0], () => value, { tags: ['all'] }), value)
      const expected = all(19)(keys).set(keys[0], value)
      assert.deepEqual(await cache.getOrComputeMany(keys, missing => all(missing.length)(missing), { tags: ['all'] }), expected)
      assert.deepEqual(await cache.getOrComputeMany(keys, never), expected)
      assert.equal(await raw.exists(keys.map(key => prefix + key)), 20)
      await cache.invalidate(invalidation)
      assert.deepEqual(await raw.keys('*'), [])
    }

    const scripts = await scriptCalls()
    await raw.set(`${prefix}plain`, '{')
    assert.equal(await cache.getOrCompute('plain', () => 1), await cache.get('plain'))
    assert.equal(await scriptCalls(), scripts + 1)

    assert.ok(await cache.set('plain', value, { tags: ['all'] }))
    assert.deepEqual(await cache.get('plain'), value)
    const outer = compute => cache.getOrCompute(keys[0], compute, { ttl: '1h', stale: '1d' })
    assert.deepEqual(await outer(() => cache.getOrCompute('plain', never)), await outer(never))
    await cache.invalidate({ tags: ['all'] })
    assert.deepEqual(await raw.keys('*'), [])

    assert.deepEqual(await cache.getVersioned('stock'), { value: undefined, version: 0n })
    const version = await cache.setIfVersion('stock', value, 0n, { ttl: '1h', tags: ['all'] })
    assert.deepEqual(await cache.getVersioned('stock'), { value, version })
    assert.ok(await raw.ttl(`${prefix}stock`) > 3000)
    assert.ok(await cache.setIfVersion('stock', 9, version) > version)
    assert.equal(await cache.setIfVersion('stock', 8, version), null)

    // The second caller waits on the holder's connection.
    let later
    const first = await cache.lock('report', async token => {
      assert.equal(await raw.get(`${prefix}lock:report`), String(token))
      later = cache.lock('report', next => next, { wait: '1h' })
      await assert.rejects(cache.lock('report', never, { wait: '20ms' }), LockBusyError)
      return token
    }, { ttl: '1h' })
    assert.ok(await later > first)

    const limit = () => cache.rateLimit('ada', { limit: 2, per: '1d' })
    const answers = [await limit(), await limit(), await limit()]
    assert.deepEqual(answers.map(it => [it.allowed, it.remaining]), [[true, 1], [true, 0], [false, 0]])
    assert.ok(answers[0].retryAfter === null && answers[2].retryAfter > 40_000)
    assert.equal(await movedReplies(), moved)
  })
}

check('a cached function makes its key and tags from its arguments', async t => {
  const cache = await connect(t)
  const calls = []
  const options = { key: id => `page:${id}`, tags: id => [`product:${id}`], ttl: '10m', stale: '1m' }
  const page = cache.cached(id => calls.push(id) && new Date(0), options)
  assert.deepEqual([await page(7), await page(7)], Array(2).fill(JSON.parse(await raw.get('page:7'))))
  assert.ok(await raw.ttl('page:7') > 600)
  await page('tea, green')
  await cache.invalidate({ tags: [...Array(2000).keys(), 'product:tea, green'].map(String) })
  await Promise.all([page(7), page('tea, green')])
  assert.deepEqual(calls, [7, 'tea, green', 'tea, green'])
})

check('null is cached, but undefined is not', async t => {
  const cache = await connect(t)
  assert.deepEqual(await cache.getOrComputeMany(['a', 'b', 'a'], () => all(null)(['a'])), all(null)(['a']))
  assert.equal(await cache.getOrCompute('a', never), null)
  assert.equal(await cache.getOrCompute('b', () => {}), undefined)
  assert.equal(await isLeased('b'), false)
})

check('one caller refreshes a stale value while others get it', async t => {
  const cache = await connect(t)
  const get = compute => cache.getOrCompute('key', compute, { ttl: '2h', stale: '1h' })
  await raw.set('key', '"old"', 'EX', 600)
  assert.deepEqual(await get(async () => [await get(never)]), ['old'])
  assert.deepEqual(await get(never), ['old'])
})

check('a caller that comes after an invalidation does not get the value that was being computed', async t => {
  const cache = await connect(t)
  let later
  await cache.getOrCompute('key', async () => {
    await cache.invalidate({ tags: ['t'] })
    later = cache.getOrCompute('key', () => 'new')
    return 'old'
  }, { tags: ['t'] })
  assert.equal(await later, 'new')
})

check('a failure reaches the caller and ends the leases', async t => {
  const cache = await connect(t)
  await raw.lpush('list', 1)
  for (const [keys, compute, options, error] of [
    [[], () => Promise.reject(new Error('no database')), {}, /no database/],
    [[], all(1n), {}, /BigInt/],
    [[], all(1), { tags: ['t'.repeat(300)] }, /ERR /],
    [[], all(1), { tags: 'product' }, /expected an array/],
    [[], all(1), { ttl: 600 }, /not a duration/],
    [['list'], never, {}, /WRONGTYPE/]
  ]) {
    await assert.rejects(cache.getOrComputeMany(['a', ...keys, 'b'], compute, options), error)
    assert.deepEqual([await isLeased('a'), await isLeased('b')], [false, false])
  }
})

check('a caller outlasts a dead holder, gives up on a slow one, and reports that it is slow itself', async t => {
  const errors = []
  const cache = await connect(t, undefined, { onError: error => errors.push(error.message) })
  await raw.call('LEASE.GET', 'dead', 100)
  await raw.call('LEASE.GET', 'slow', 3_600_000)
  assert.equal(await cache.getOrCompute('dead', () => 1), await cache.getOrCompute('slow', () => 1, { lease: '20ms' }))
  assert.equal(await cache.getOrCompute('late', () => setTimeout(100, 1), { lease: '20ms' }), 1)
  assert.deepEqual(await raw.keys('*'), ['dead'])
  assert.match(errors.join(), /'late' is not cached/)
})

check('callers with overlapping keys compute each once', async t => {
  const cache = await connect(t)
  const computed = []
  const orders = ['abc', 'cba', 'bcd', 'dca', 'ead'].map(it => [...it])
  const compute = keys => setTimeout(10, computed.push(...keys) && new Map(keys.map(key => [key, key])))
  const found = await Promise.all(orders.map(keys => cache.getOrComputeMany(keys, compute)))
  assert.deepEqual(found.map(it => [...it.values()]), orders)
  assert.deepEqual(computed.sort(), [...'abcde'])
})

check('a lock is released after a failure, and its loss is reported', async t => {
  const cache = await connect(t)
  await assert.rejects(cache.lock('report', async token => {
    await cache.renewLock('report', token, '1h')
    throw new Error(`${await raw.ttl('lock:report') > 3000}`)
  }), /true/)
  await assert.rejects(cache.lock('report', () => raw.set('lock:report', 'another'), { wait: '0s' }), LockLostError)
  assert.equal(await raw.get('lock:report'), 'another')
})

check('a key without a version and a misspelt invalidation are refused', async t => {
  const cache = await connect(t)
  await raw.set('key', 1)
  await assert.rejects(cache.getVersioned('key'), /no version/)
  await assert.rejects(cache.invalidate({ tag: ['t'] }), TypeError)
})

check('mistakes of plain JavaScript are refused or reported', async t => {
  const errors = []
  const cache = await connect(t, undefined, { onError: error => errors.push(error.message) })
  await assert.rejects(cache.getOrComputeMany([['user', 'ada'], ['user', 'bob']], never), TypeError)
  const [shop, blog] = ['shop:', 'blog:'].map(prefix => new Cache(raw, { ...PATIENT, prefix, onError: () => {} }))
  assert.deepEqual([await shop.getOrCompute('cart', () => 1), await blog.getOrCompute('post', () => 2)], [1, 2])
  await assert.rejects(blog.getOrCompute('cart', never), /keyPrefix/)
  assert.equal(await cache.getOrCompute(Buffer.from('a'), () => 1, { tll: '1m' }), await cache.get('a'))
  assert.match(errors.join(), /'tll' is ignored/)
})

check('doubtful calls of the released package keep their keys and get a warning, even if onError throws', async t => {
  const { mock } = t.mock.method(process, 'emitWarning', () => {})
  for (const [key, call, settings] of [
    ['\0\x07', cache => cache.getOrCompute(['user', 7], () => 1)],
    ['plain', cache => cache.getOrCompute('plain', () => 1), { prefix: 'shop:' }],
    ['duration', cache => cache.getOrCompute('duration', () => 1, '1h')],
    ['number', cache => cache.getOrCompute('number', () => 1, 600)],
    ['[object Object]', cache => cache.cached(() => 1, { key: it => it.text })({ text: '[object Object]' })]
  ]) {
    mock.resetCalls()
    await call(await connect(t, undefined, { ...settings, onError: assert.fail }))
    assert.deepEqual([await raw.get(key), mock.callCount()], ['1', 1], key)
  }
  assert.ok(await raw.ttl('duration') > 0)
})

check('the keys can come from an iterator', async t => {
  const cache = await connect(t)
  assert.deepEqual(await cache.getOrComputeMany(['a'].values(), all(1)), all(1)(['a']))
})

check('a derived key is stable', async t => {
  const cache = await connect(t)
  await cache.cached(function total () { return 1 })({ day: new Date(0) }, 7n)
  assert.deepEqual(await raw.keys('*'), ['total.313b3bce3a10:48cb72b604890410e0dbc283b89ac78c'])
})

check('a derived key covers all properties, and needs a function that can be told apart', async t => {
  const cache = await connect(t)
  const read = cache.cached(it => it.user, { name: 'read' })
  for (const make of [() => ({}), () => [1], () => new Map(), () => new Date(0)]) {
    for (const value of ['ada', 'bob']) assert.equal(await read(Object.defineProperty(make(), 'user', { value })), value)
  }
  await assert.rejects(read(Object.assign([], { [Symbol('user')]: 1 })), /no key can be derived/)
  assert.throws(() => cache.cached((...args) => read(...args)), /`name`/)
  assert.throws(() => [1, 2].map(it => cache.cached(function closure () { return it })), /`name`/)
})

check('a renewal does not keep the process alive', async t => {
  const cache = await connect(t, undefined, { lease: undefined })
  const { mock } = t.mock.method(globalThis, 'setInterval')
  assert.equal(await cache.getOrCompute('key', () => mock.calls[0].result.hasRef()), false)
})

check('a closed client is not tried again', async () => {
  const { client, close, connected } = open('redis6-standalone', ports)
  await connected
  close()
  await assert.rejects(new Cache(client, { timeout: '1h' }).invalidate({ tags: ['t'] }), /client is closed/)
})

/** Starts a proxy that closes the connection instead of passing the first reply to `word`. */
async function losingReply (t, word) {
  let isLost = false
  const proxy = net.createServer(socket => {
    const upstream = net.connect(server.port, '127.0.0.1')
    let loses = false
    socket.on('data', data => {
      loses ||= !isLost && data.includes(word)
      isLost ||= loses
      upstream.write(data)
    })
    upstream.on('data', data => loses ? socket.destroy() : socket.write(data))
    socket.on('error', () => {}).on('close', () => upstream.destroy())
  }).listen(0, '127.0.0.1')
  await once(proxy, 'listening')
  t.after(() => {
    proxy.close()
    assert.ok(isLost)
  })
  return proxy.address().port
}

for (const kind of [...STANDALONE, 'redis6-sentinel']) {
  check(`${kind} does not take a versioned write whose reply is lost for a conflict`, async t => {
    const port = await losingReply(t, 'IFVERSION')
    const nodeAddressMap = { [`127.0.0.1:${server.port}`]: { host: '127.0.0.1', port } }
    const cache = await connect(t, kind, { at: { ...ports, standalone: port }, options: { nodeAddressMap } })
    await assert.rejects(cache.setIfVersion('stock', 10, 0n), UnknownOutcomeError)
    assert.equal(await raw.get('stock'), '10')
  })
}

for (const kind of ['ioredis6-standalone', 'redis6-standalone']) {
  for (const word of ['LEASE.GET', 'LEASE.SET', 'INVALIDATE', 'LOCK.RENEW', 'UNLOCK']) {
    check(`${kind} can repeat ${word}`, async t => {
      const at = { standalone: await losingReply(t, word) }
      const cache = await connect(t, kind, { at, lease: '100ms', onError: () => {} })
      assert.equal(await cache.lock('report', () => cache.getOrCompute('key', () => 1), { ttl: '1h' }), 1)
      await cache.invalidate({ keys: ['key'] })
      assert.deepEqual(await raw.keys('*'), [])
    })
  }

  check(`${kind} reports a refused invalidation`, async t => {
    await raw.call('ACL', 'SETUSER', 'reader', 'on', '>secret', '~*', '+@all', '-invalidate')
    const cache = await connect(t, kind, { options: { username: 'reader', password: 'secret' } })
    await assert.rejects(cache.invalidate({ tags: ['t'] }), /NOPERM/)
    await assert.rejects(cache.invalidate({ keys: ['a', 'b'] }), /NOPERM/)
  })
}

for (const kind of STANDALONE) {
  check(`${kind} computes values while the cache is down, and fails all else`, async t => {
    const port = await freePort()
    const { client, close } = open(kind, { standalone: port })
    t.after(close)
    const errors = []
    const cache = new Cache(client, { ...PATIENT, timeout: '200ms', onError: error => errors.push(error) })
    for (let number = 0; number < 100; number++) assert.equal(await cache.getOrCompute('key', () => number), number)
    assert.ok(errors[0] instanceof UnavailableError && errors.length < 50)
    const strict = new Cache(client, { timeout: '10ms', fallback: false })
    await Promise.all([
      strict.getOrCompute('other', never),
      cache.invalidate({ tags: ['t'] }),
      strict.rateLimit('ada', { limit: 1, per: '1s' }),
      strict.lock('report', never, { ttl: '1h' })
    ].map(call => assert.rejects(call, UnavailableError)))

    // The client now sends the commands that it has queued. The lease and the lock that they take are given back.
    const late = await start({ port })
    t.after(() => late.stop())
    const patient = new Cache(client, PATIENT)
    await patient.lock('report', () => {}, { wait: '1h' })
    await until(t, async () => await cache.getOrCompute('key', () => 1) === await cache.getOrCompute('key', () => 2))
  })
}

/** On a slow machine, the first time limit can end before the client has tried to connect. */
function untilRefusalIsNamed (t, cache, refusing) {
  const refusal = new RegExp(`ECONNREFUSED 127.0.0.1:(${refusing.join('|')})`)
  return until(t, () => cache.invalidate({ keys: ['key'] }).then(() => false, error => refusal.test(error.message)))
}

for (const kind of KINDS) {
  check(`${kind} names the address and the refusal of a wrong port`, async t => {
    const port = await freePort()
    const { client, close, connected } = open(kind, { standalone: port, cluster: port, sentinel: port })
    connected?.catch(() => {})
    t.after(close)
    await untilRefusalIsNamed(t, new Cache(client, { timeout: '50ms' }), [port])
  })

  check(`${kind} names the address and the refusal of a stopped cache`, async t => {
    const sentinel = await freePort()
    const stopped = await start({ 'sentinel-port': sentinel })
    const at = { standalone: stopped.port, cluster: stopped.port, sentinel }
    let cache
    try {
      cache = await connect(t, kind, { at, timeout: '50ms', onError: () => {} })
      await until(t, () => cache.set('key', 1))
    } finally {
      await stopped.kill()
    }
    await untilRefusalIsNamed(t, cache, [stopped.port, sentinel, ...stopped.lanePorts])
  })
}

for (const kind of KINDS.filter(it => it.startsWith('ioredis'))) {
  check(`${kind} names a refusal without a listener for errors, and still prints its own`, async t => {
    const { mock } = t.mock.method(console, 'error', () => {})
    const port = await freePort()
    const { client, close } = open(kind, { standalone: port, cluster: port, sentinel: port })
    t.after(close)
    await untilRefusalIsNamed(t, new Cache(client.removeAllListeners('error'), { timeout: '50ms' }), [port])
    await until(t, () => mock.callCount())
  })
}

check('caches share their listeners, and forget a refusal once the client has connected', async t => {
  const port = await freePort()
  const { client, close } = open('ioredis6-standalone', { standalone: port })
  t.after(close)
  const caches = Array.from({ length: 20 }, () => new Cache(client, { timeout: '50ms' }))
  assert.equal(client.listenerCount('node error'), 1)
  await untilRefusalIsNamed(t, caches[0], [port])
  const late = await start({ port })
  t.after(() => late.kill())
  await until(t, () => client.status === 'ready')
  // The command waits behind this one, which blocks.
  client.blpop('list', 0).catch(() => {})
  await assert.rejects(caches[1].invalidate({ keys: ['key'] }), /no reply in time$/)
})
