// Warns of uses that work, but may not do what was meant.

const KEYS_REMEMBERED_MAX = 1024
// What was meant by the doubtful keys of each client.
const meaningsByClient = new WeakMap<object, Map<string, string>>()

/** Warns once if a key stands for different things. */
export class Ambiguity {
  readonly #message: string
  readonly #onError: (error: Error) => void
  readonly #meanings = new Map<string, readonly unknown[]>()
  #hasWarned = false

  constructor (message: string, onError: (error: Error) => void) {
    this.#message = message
    this.#onError = onError
  }

  note (key: string, meaning: readonly unknown[]): void {
    const known = this.#meanings.get(key)
    if (known?.some((it, at) => at < meaning.length && !Object.is(it, meaning[at]))) this.warn(key)
    if (this.#meanings.size >= KEYS_REMEMBERED_MAX) this.#meanings.clear()
    this.#meanings.set(key, meaning)
  }

  warn (key: string): void {
    if (this.#hasWarned) return
    this.#hasWarned = true
    warn(this.#onError, new Error(`the key '${key}' is ambiguous: ${this.#message}`))
  }
}

/** Returns a check of options from plain JavaScript, which warns of the first that is unknown. */
export function optionsCheck (onError: (error: Error) => void): (options: unknown, known: readonly string[]) => void {
  let hasWarned = false
  return (options, known) => {
    if (hasWarned) return
    const isObject = typeof options === 'object' && !Array.isArray(options)
    const name = Object.keys(options ?? {}).find(it => !known.includes(it))
    if (isObject && name === undefined) return
    hasWarned = true
    const mistake = isObject ? `the option '${name}' is ignored` : 'expected an object'
    warn(onError, new TypeError(`${mistake}; the options are ${known.join(', ')}`))
  }
}

/**
 * Returns a check of keys from plain JavaScript. An array becomes one byte for each item, and a `prefix` is ignored.
 * Both work until two keys that were meant to differ are the same, so only that is refused.
 */
export function collisionCheck (client: object, prefix: unknown, onError: (error: Error) => void): (key: string) => void {
  const arrays = new Ambiguity('other arrays can give it too; use a string', onError)
  return key => {
    if (Array.isArray(key)) arrays.warn(key)
    else if (!prefix) return
    const meanings = meaningsByClient.get(client) ?? new Map<string, string>()
    const bytes = Buffer.from(key).toString('latin1')
    const meaning = `${prefix ?? ''}${key}`
    if ((meanings.get(bytes) ?? meaning) !== meaning) {
      throw new TypeError(`'${meaning}' would share the value of another key; use strings as keys, and the client's \`keyPrefix\``)
    }
    if (meanings.size >= KEYS_REMEMBERED_MAX) meanings.clear()
    meaningsByClient.set(client, meanings.set(bytes, meaning))
  }
}

/** An `onError` that throws must not make a working call fail. */
function warn (onError: (error: Error) => void, warning: Error): void {
  try {
    onError(warning)
  } catch {
    process.emitWarning(warning)
  }
}
