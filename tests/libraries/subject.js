// The TypeScript package, driven by subjects.py with a line of JSON for each message.
import { AsyncResource } from 'node:async_hooks'
import { createInterface } from 'node:readline'
import { Cache } from 'ringlane'
import { open } from './kinds.js'

const say = message => console.log(JSON.stringify(message))
const objects = []
const computations = new Map()
const closers = []

// The scenarios move the clock, and leases are renewed a hundred times as often.
let skippedMs = 0
const [now, every] = [performance.now.bind(performance), setInterval]
performance.now = () => now() + skippedMs
globalThis.setInterval = (work, ms) => every(work, ms / 100)

/** Has the scenario compute a value. Its calls meanwhile run as if this function had made them. */
const callback = callee => (...args) => new Promise((resolve, reject) => {
  const computation = computations.size
  computations.set(computation, { resolve, reject, inside: AsyncResource.bind(work => work()) })
  say({ callee, computation, args })
})
const givingMap = compute => async keys => new Map(Object.entries(await compute(keys)))
const template = text => (...args) => text.replace(/{(\w)}/g, (_, name) => `${args['ab'.indexOf(name)]}`)
const revive = (_, value) => {
  if (value?.$callee !== undefined) return callback(value.$callee)
  if (value?.$template) return template(value.$template)
  return value?.$list ? Array.from : value?.$object ? new class User {}() : value
}

const root = {
  async open (kind, port, settings) {
    const { client, close, connected } = open(kind, { standalone: port })
    closers.push(close)
    await (connected ?? client.ping())
    return new Cache(client, { ...settings, onError: error => say({ warning: error.message }) })
  },
  close: () => closers.splice(0).forEach(close => close()),
  skip: seconds => { skippedMs += seconds * 1000 }
}

async function perform ({ id, target, method, args }) {
  try {
    if (method === 'getOrComputeMany') args[1] = givingMap(args[1])
    const value = await (objects[target] ?? root)[method](...args)
    say({ id, value: value instanceof Cache || value instanceof Function ? objects.push(value) - 1 : value })
  } catch (error) {
    say({ id, error: error.name, message: error.message })
  }
}

createInterface(process.stdin).on('line', line => {
  const message = JSON.parse(line, revive)
  const { resolve, reject, inside = work => work() } = computations.get(message.computation) ?? {}
  if (message.method) inside(() => perform(message))
  else if (message.error) reject(Object.assign(new Error(message.error), { name: message.error }))
  else resolve(message.value)
})
