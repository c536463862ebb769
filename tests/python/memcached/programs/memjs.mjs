// Uses memjs with its defaults. The arguments are the servers, and optionally a user and a password.
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'

const { Client } = createRequire(new URL('../../../clients/node/', import.meta.url))('memjs')
const [servers, username, password] = process.argv.slice(2)
const client = Client.create(servers, { username, password })
const get = async key => (await client.get(key)).value?.toString()

assert.equal(await client.replace('k', 'a', {}), false)
assert.equal(await client.add('k', 'b', { expires: 600 }), true)
assert.equal(await client.add('k', 'x', {}), false)
assert.ok(await client.append('k', 'c') && await client.touch('k', 900))
assert.equal(await get('k'), 'bc')
assert.deepEqual([await client.delete('k'), await client.delete('k'), await get('k')], [true, false, undefined])
assert.equal((await client.increment('n', 1, { initial: 5 })).value, 5)
assert.equal((await client.decrement('n', 9, {})).value, 0)

const keys = Array.from({ length: 100 }, (_, number) => `key:${number}`)
await Promise.all(keys.map(key => client.set(key, key, {})))
assert.deepEqual(await Promise.all(keys.map(get)), keys)
await client.flush()
assert.equal(await get(keys[0]), undefined)
client.close()
console.log('done')
