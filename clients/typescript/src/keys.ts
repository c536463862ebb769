// Makes the keys of a cached function, from its `key` or from the function itself.
import { createHash } from 'node:crypto'
import { inspect } from 'node:util'
import { Ambiguity } from './warnings.js'

/** What a template makes of an object without a text of its own. */
export const OBJECT_TEXT = /\[object [A-Z]\w*\]/
// A string within an argument, such as a user's input, may have that text too.
const WITH_ALL_STRINGS = { depth: 8, maxArrayLength: null, maxStringLength: null }
const TEXT_REMEMBERED_LENGTH_MAX = 256
// The function that has each derived name. There is at most one entry for each function in the program's source.
const owners = new Map<string, unknown>()

/** Refuses objects without a text, and warns if different arguments can give the same key. */
export function checkedKey<A extends unknown[]> (make: (...args: A) => string, onError: (error: Error) => void): (...args: A) => string {
  const ambiguity = new Ambiguity('other arguments can give it too; escape them, or leave `key` out', onError)
  return (...args) => {
    const key = make(...args)
    if (typeof key !== 'string') return key
    const texts = args.filter(it => typeof it === 'string')
    if (OBJECT_TEXT.test(key) && !OBJECT_TEXT.test(inspect(args, WITH_ALL_STRINGS))) {
      throw new TypeError(`the key '${key}' is the same for all objects; use a property, such as an id`)
    }
    if (texts.length > 1 && texts.some(it => it.includes(':') && key.includes(it))) ambiguity.warn(key)
    ambiguity.note(key, args.map(remembered))
    return key
  }
}

/** The name of a function, and a digest of the types and values of its arguments. */
export function derivedKey (compute: (...args: never) => unknown, name = nameOf(compute)): (...args: unknown[]) => string {
  return (...args) => `${name}:${digest(JSON.stringify(args.map(described)))}`
}

/** What is compared of an argument, without keeping much memory alive. */
function remembered (value: unknown): unknown {
  if (typeof value === 'string' && value.length > TEXT_REMEMBERED_LENGTH_MAX) return value.length
  return Object(value) === value ? Object : value
}

function nameOf (compute: (...args: never) => unknown): string {
  const source = String(compute)
  const name = `${compute.name}.${digest(source).slice(0, 12)}`
  if (!compute.name || source.endsWith('{ [native code] }') || (owners.get(name) ?? compute) !== compute) {
    throw new TypeError('an anonymous function, closure or bound function can share its source with others; pass `name` or `key`')
  }
  owners.set(name, compute)
  return name
}

function digest (text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, 32)
}

function described (value: unknown): unknown {
  if (value === null || typeof value === 'string' || typeof value === 'boolean') return value
  if (['number', 'bigint', 'undefined'].includes(typeof value)) return [typeof value, Object.is(value, -0) ? '-0' : String(value)]
  if (value instanceof Uint8Array) return ['bytes', Buffer.from(value).toString('hex')]
  if (!Object.getOwnPropertySymbols(value).length) {
    // These include the items of an array, and properties that are not enumerable.
    const properties = (): unknown[] => Object.getOwnPropertyNames(value).map(name => [name, described(Reflect.get(value as object, name))])
    if (value instanceof Date) return ['Date', value.getTime(), properties()]
    if (value instanceof Set || value instanceof Map) return [value.constructor.name, [...value].map(described), properties()]
    if (Array.isArray(value)) return [value.constructor.name, properties()]
    if ([Object.prototype, null].includes(Object.getPrototypeOf(value))) return ['Object', properties()]
  }
  throw new TypeError(`no key can be derived from this ${(value as object).constructor?.name}; pass its id, or give \`cached\` a key`)
}
