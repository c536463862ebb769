// One call that gets values, and computes the missing ones under leases.
//
// A caller never waits at the server, but asks again after a pause. A waiting command would hold up the replies of
// everyone who shares its connection.
import { Heir } from './inheritance.js'
import type { Leases, Tokens } from './leases.js'
import { pause } from './sender.js'
import type { Terms } from './terms.js'
import { UnavailableError } from './types.js'

// A caller waits this many leases for the values of others, so it outlasts a holder that has died.
const WAIT_LEASES_MAX = 3
const REFRESHES_MAX = 32

export type Compute<T> = (keys: string[]) => ReadonlyMap<string, T> | PromiseLike<ReadonlyMap<string, T>>

export class Fetch {
  readonly #leases: Leases
  readonly #compute: Compute<unknown>
  readonly #terms: Terms
  readonly #began = performance.now()
  readonly #found = new Map<string, unknown>()
  readonly #computed = new Map<string, unknown>()
  /** The id of the one lease that this call waits for, by key. */
  readonly #awaited = new Map<string, string>()
  readonly #discarded = new Set<string>()
  #hasWaited = false
  #heir: Heir | undefined

  constructor (leases: Leases, compute: Compute<unknown>, terms: Terms) {
    this.#leases = leases
    this.#compute = compute
    this.#terms = terms
  }

  /** Never waits while it holds a lease, so callers with overlapping keys cannot deadlock. */
  async run (keys: readonly string[]): Promise<Map<string, unknown>> {
    const heir = this.#heir = Heir.current()
    let pending = await this.#round([...new Set(keys)])
    // The keys that others give up are computed together, after the wait for the rest.
    let givenUp: string[] = []
    while (pending.length) {
      await pause(this.#began)
      pending = await this.#round(pending, givenUp)
    }
    this.#hasWaited = true
    while (givenUp.length) givenUp = await this.#round(givenUp, [])
    if (heir) await Promise.all([...this.#found.keys()].map(key => this.#leases.passOnTags(key, this.#terms, heir)))
    const values = new Map<string, unknown>()
    for (const key of keys) {
      const source = this.#found.has(key) ? this.#found : this.#computed
      if (source.has(key)) values.set(key, source.get(key))
    }
    return values
  }

  /** Returns the keys to ask for again. The first round has no `givenUp`. */
  async #round (keys: string[], givenUp?: string[]): Promise<string[]> {
    const tokens: Tokens = new Map()
    const missing: string[] = []
    try {
      let pending = await this.#ask(keys, tokens, missing, givenUp !== undefined)
      // Only a second reply names the lease, which may change hands while this call computes.
      if (!givenUp && pending.length) pending = await this.#ask(pending, tokens, missing, true)
      if (givenUp && (pending.length || givenUp.length)) for (const key of missing) givenUp.push(key)
      else if (missing.length) await this.#fill(missing, tokens)
      return pending
    } finally {
      if (tokens.size) await this.#leases.end(tokens)
    }
  }

  /** Returns the keys to ask for again. It adds to `tokens`, and adds the keys to compute to `missing`. */
  async #ask (keys: string[], tokens: Tokens, missing: string[], again: boolean): Promise<string[]> {
    const replies = await this.#leases.lookUp(keys, this.#terms, again)
    for (const [at, reply] of replies.entries()) if (Array.isArray(reply) && reply[2]) tokens.set(keys[at]!, reply[2])
    const pending: string[] = []
    const discards = new Map<string, Buffer>()
    for (const [at, reply] of replies.entries()) {
      const key = keys[at]!
      if (this.#leases.policy.fallback && reply instanceof UnavailableError) missing.push(key)
      else if (!Array.isArray(reply)) throw reply
      else if (String(reply[0]) === 'busy') (this.#mayWait(key, reply[1]?.toString('hex')) ? pending : missing).push(key)
      else if (this.#accept(key, reply[1])) {
        if (tokens.has(key) && !this.#terms.background) missing.push(key)
      } else if (!reply[1] || tokens.has(key) || this.#discarded.has(key)) missing.push(key)
      else discards.set(key, reply[1])
    }
    if (tokens.size && this.#terms.background) this.#refreshInBackground(tokens)
    for (const key of discards.keys()) this.#discarded.add(key)
    if (discards.size) await Promise.allSettled([...discards].map(([key, data]) => this.#leases.discard(key, data)))
    return [...pending, ...discards.keys()]
  }

  #accept (key: string, data: Buffer | null): boolean {
    const entry = this.#leases.decode(key, data)
    if (entry) this.#found.set(key, entry.value)
    return entry !== null
  }

  #mayWait (key: string, leaseId: string | undefined): boolean {
    if (leaseId && !this.#awaited.has(key)) this.#awaited.set(key, leaseId)
    if (this.#hasWaited || !this.#terms.stores || (leaseId && this.#awaited.get(key) !== leaseId)) return false
    return performance.now() - this.#began < WAIT_LEASES_MAX * this.#terms.leaseMs
  }

  /** Takes the tokens of the stale values, unless too many refreshes are running. */
  #refreshInBackground (tokens: Tokens): void {
    const leases = this.#leases
    const taken = new Map([...tokens].filter(([key]) => this.#found.has(key)))
    const keys = [...taken.keys()]
    if (!keys.length || leases.refreshes >= REFRESHES_MAX) return
    for (const key of keys) tokens.delete(key)
    leases.refreshes++
    setImmediate(async () => {
      // Not even an `onError` that throws may leave a rejection without a handler.
      await new Fetch(leases, this.#compute, this.#terms).#fill(keys, taken).catch(cause => this.#reportStale(keys, cause)).catch(() => {})
      await leases.end(taken)
      leases.refreshes--
    })
  }

  /** Computes values and stores those that have a token. It removes the tokens that need no LEASE.END. */
  async #fill (keys: string[], tokens: Tokens): Promise<void> {
    const { serializer, onError } = this.#leases.policy
    const terms = this.#terms
    const heir = new Heir()
    let computed: ReadonlyMap<string, unknown>
    try {
      computed = await this.#leases.renewing(tokens, terms, () => heir.run(() => this.#compute([...keys])))
    } catch (cause) {
      if (terms.staleOnError && keys.every(key => this.#found.has(key)) && await this.#readAgain(keys)) return this.#reportStale(keys, cause)
      throw cause
    } finally {
      this.#passOn(keys, heir)
    }
    const entries = []
    for (const key of keys) {
      this.#found.delete(key)
      const value = computed.get(key)
      if (value === undefined) continue
      const data = Buffer.from(serializer.serialize(value))
      // The caller that computes gets what later callers will get, such as a string for a Date.
      this.#computed.set(key, serializer.deserialize(data))
      const tags = heir.addedTo(terms.tags(key, value), key, onError)
      this.#heir?.inherit(tags)
      if (tokens.has(key) && terms.stores && !heir.isOutdated) entries.push({ key, data, tags })
    }
    await Promise.all(entries.map(entry => this.#leases.store(entry, tokens, terms)))
  }

  /** An outer computation depends on these keys even if they have no values, or it catches their error. */
  #passOn (keys: string[], heir: Heir): void {
    if (!this.#heir) return
    for (const key of keys) this.#heir.inherit(this.#terms.tags(key))
    this.#heir.inherit(heir.tags)
    this.#heir.isOutdated ||= heir.isOutdated
  }

  /** Returns whether all keys still have values, which may have been invalidated since they were read. */
  async #readAgain (keys: string[]): Promise<boolean> {
    const replies = await this.#leases.lookUp(keys, this.#terms, true)
    await this.#leases.end(replies.map((reply, at) => [keys[at]!, Array.isArray(reply) ? reply[2] : null]))
    return replies.every((reply, at) => Array.isArray(reply) && String(reply[0]) !== 'busy' && this.#accept(keys[at]!, reply[1]))
  }

  #reportStale (keys: string[], cause: unknown): void {
    this.#leases.policy.onError(new Error(`'${keys[0]}' stays stale, because its refresh failed`, { cause }))
  }
}
