// Tests Upstash's unmodified JavaScript client, which sends Redis commands over HTTP.
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { Redis } from '@upstash/redis'
import { serve } from './server.js'

const token = 'a-token'
let server, client

before(async () => {
  server = await serve({ requirepass: token })
  client = new Redis({ url: server.url, token, enableTelemetry: false })
})

after(() => server.stop())

test('values keep their types', async () => {
  assert.equal(await client.set('user', { name: 'Ada 🎉', tags: ['x'] }, { ex: 100 }), 'OK')
  assert.deepEqual(await client.get('user'), { name: 'Ada 🎉', tags: ['x'] })
  assert.equal(await client.get('nothing'), null)
  assert.equal(await client.set('user', 1, { nx: true }), null)
  assert.equal(await client.incrby('number', 7), 7)
  await client.hset('hash', { a: 1, b: 'two' })
  assert.deepEqual(await client.hgetall('hash'), { a: 1, b: 'two' })
  await client.zadd('scores', { score: 1.5, member: 'ada' }, { score: 2, member: 'bob' })
  assert.deepEqual(await client.zrange('scores', 0, -1, { withScores: true }), ['ada', 1.5, 'bob', 2])
  assert.deepEqual(await client.mget('number', 'nothing'), [7, null])
  assert.deepEqual(await client.eval('return {KEYS[1], ARGV[1]}', ['k'], ['v']), ['k', 'v'])
})

test('commands of one moment travel together', async () => {
  const numbers = await Promise.all(Array.from({ length: 100 }, () => client.incr('together')))
  assert.deepEqual(numbers.sort((a, b) => a - b), Array.from({ length: 100 }, (_, index) => index + 1))
})

test('pipelines and transactions', async () => {
  assert.deepEqual(await client.pipeline().set('a', 1).incr('a').get('a').exec(), ['OK', 2, 2])
  assert.deepEqual(await client.multi().set('{t}a', 1).incr('{t}a').exec(), ['OK', 2])
})

test('a scan can return types', async () => {
  await client.sadd('typed:set', 'a')
  assert.deepEqual(await client.scan(0, { match: 'typed:*', count: 1000, withType: true }), ['0', [{ key: 'typed:set', type: 'set' }]])
})

test('errors are told', async () => {
  await client.set('text', 'x')
  await assert.rejects(client.incr('text'), /not an integer/)
  const stranger = new Redis({ url: server.url, token: 'wrong', retry: false })
  await assert.rejects(stranger.get('text'), /WRONGPASS/)
})

test('messages arrive as events', async () => {
  const listener = client.subscribe(['news'])
  const listens = new Promise(resolve => listener.on('subscribe', resolve))
  const heard = new Promise(resolve => listener.on('message', resolve))
  assert.equal(await listens, 1)
  assert.equal(await client.publish('news', { ready: true }), 1)
  assert.deepEqual(await heard, { channel: 'news', message: { ready: true } })
  await listener.unsubscribe()
})
