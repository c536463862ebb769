// Gets values, and computes the missing ones under leases.
//
// A caller never waits at the server, but asks again after a pause. A waiting command would hold up the replies of
// everyone who shares its connection.
import { type Word, listed, milliseconds, writeOptions } from './arguments.js'
import { type Sender, pause } from './sender.js'
import { type Options, type Settings, UnavailableError } from './types.js'

// A caller waits this many leases for the values of others, so it outlasts a holder that has died.
const WAIT_LEASES_MAX = 3
// How long a caller tries a cache that is known to be down.
const PROBE_MS = 1000

export type Compute<T> = (keys: string[]) => ReadonlyMap<string, T> | PromiseLike<ReadonlyMap<string, T>>
type Lookup = [state: Buffer, value: Buffer | null, token: Buffer | null]

/** The checked options of one call. */
interface Terms {
  leaseMs: number
  ofGet: Word[]
  ofSet: (key: string) => Word[]
}

export class Leases {
  readonly #sender: Sender
  readonly #settings: Required<Settings>
  #answeredAt = 0
  /** While the cache is down, the time before which no caller tries it. */
  #probeAt: number | undefined

  constructor (sender: Sender, settings: Required<Settings>) {
    this.#sender = sender
    this.#settings = settings
  }

  /** Never waits while it holds a lease, so callers with overlapping keys cannot deadlock. */
  async fetch<T> (keys: readonly string[], compute: Compute<T>, options: Options): Promise<Map<string, T>> {
    const terms = this.#terms(options)
    const values = new Map<string, unknown>()
    const began = performance.now()
    let pending = [...new Set(listed(keys))]
    while (pending.length) {
      const mayWait = performance.now() - began < WAIT_LEASES_MAX * terms.leaseMs
      const replies = await this.#lookUp(pending, terms)
      const tokens = new Map<string, Buffer>()
      for (const [key, reply] of replies) if (Array.isArray(reply) && reply[2]) tokens.set(key, reply[2])
      const missing: string[] = []
      pending = []
      try {
        for (const [key, reply] of replies) {
          if (tokens.has(key) || (this.#settings.fallback && reply instanceof UnavailableError)) missing.push(key)
          else if (!Array.isArray(reply)) throw reply
          else if (reply[1]) values.set(key, this.#settings.serializer.deserialize(reply[1]))
          else if (mayWait && String(reply[0]) === 'busy') pending.push(key)
          else missing.push(key)
        }
        if (missing.length) for (const entry of await this.#fill(missing, compute, tokens, terms)) values.set(...entry)
      } finally {
        // A lease that cannot be ended runs out.
        await Promise.allSettled([...tokens].map(([key, token]) => this.#end(key, token)))
      }
      if (pending.length) await pause(began)
    }
    return new Map(keys.filter(key => values.has(key)).map(key => [key, values.get(key) as T]))
  }

  #terms ({ ttl, stale, tags, lease = this.#settings.lease }: Options): Terms {
    const leaseMs = milliseconds(lease)
    const staleMs = stale === undefined ? undefined : milliseconds(stale)
    const ttlMs = ttl === undefined ? undefined : milliseconds(ttl) + (staleMs ?? 0)
    return {
      leaseMs,
      ofGet: [leaseMs, 'WAIT', 0, ...staleMs === undefined ? [] : ['STALE', staleMs]],
      ofSet: key => writeOptions(ttlMs, typeof tags === 'function' ? tags(key) : tags)
    }
  }

  async #lookUp (keys: string[], terms: Terms): Promise<Map<string, Lookup | Error>> {
    const began = performance.now()
    const restMs = this.#sender.timeoutMs
    let timeoutMs = restMs
    if (this.#probeAt !== undefined) {
      if (began < this.#probeAt) return new Map(keys.map(key => [key, new UnavailableError('the cache is down')]))
      this.#probeAt = began + restMs
      timeoutMs = Math.min(PROBE_MS, restMs)
    }
    const replies = new Map(await Promise.all(keys.map(async key => {
      const onLate = (reply: unknown): unknown => this.#end(key, (reply as Lookup)[2])
      const reply = this.#sender.sendFor<Lookup>('LEASE.GET', key, terms.ofGet, { timeoutMs, onLate })
      return [key, await reply.catch((error: Error) => error)] as const
    })))
    const outages = [...replies.values()].filter(reply => reply instanceof UnavailableError)
    if (outages.length < replies.size) {
      this.#answeredAt = performance.now()
      this.#probeAt = undefined
    } else if (this.#settings.fallback && this.#answeredAt < began) {
      // If other keys had been served meanwhile, only a part of the cache would be down.
      this.#probeAt = performance.now() + restMs
    }
    if (outages[0] && this.#settings.fallback) this.#settings.onError(outages[0])
    return replies
  }

  /** Computes values and stores those that have a token. It removes the tokens that need no LEASE.END. */
  async #fill (keys: string[], compute: Compute<unknown>, tokens: Map<string, Buffer>, terms: Terms): Promise<Map<string, unknown>> {
    const { serializer, onError } = this.#settings
    const began = performance.now()
    const computed = await compute([...keys])
    if (tokens.size && performance.now() - began > terms.leaseMs) {
      onError(new Error(`'${keys[0]}' is not cached, because its computation outlasted the lease; raise \`lease\``))
    }
    const values = new Map<string, unknown>()
    const writes = new Map<string, Word[]>()
    for (const key of keys.filter(key => computed.get(key) !== undefined)) {
      const data = Buffer.from(serializer.serialize(computed.get(key)))
      // The caller that computes gets what later callers will get, such as a string for a Date.
      values.set(key, serializer.deserialize(data))
      const token = tokens.get(key)
      if (token) writes.set(key, [token, data, ...terms.ofSet(key)])
    }
    await Promise.all([...writes].map(async ([key, words]) => {
      try {
        await this.#sender.sendFor('LEASE.SET', key, words)
        tokens.delete(key)
      } catch (error) {
        if (error instanceof UnavailableError) tokens.delete(key)
        else if (!(error as Error).message.startsWith('OOM ')) throw error
        onError(error as Error)
      }
    }))
    return values
  }

  async #end (key: string, token: Buffer | null): Promise<void> {
    if (token) await this.#sender.sendFor('LEASE.END', key, [token])
  }
}
