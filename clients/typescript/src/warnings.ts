// Warns of uses that work, but may not do what was meant.

const KEYS_REMEMBERED_MAX = 1024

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
    this.#onError(new Error(`the key '${key}' is ambiguous: ${this.#message}`))
  }
}

/** Returns a check of options from plain JavaScript, which warns of the first that is unknown. */
export function optionsCheck (onError: (error: Error) => void): (options: unknown, known: readonly string[]) => void {
  let hasWarned = false
  return (options, known) => {
    if (typeof options !== 'object' || Array.isArray(options)) throw new TypeError(`expected an object with any of ${known.join(', ')}`)
    for (const name in options) {
      if (hasWarned || known.includes(name)) continue
      hasWarned = true
      onError(new TypeError(`the option '${name}' is ignored; the options are ${known.join(', ')}`))
    }
  }
}
