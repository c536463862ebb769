// The commands that take, renew, fill and end leases, also with a server that lacks the newer ones.
import { writeOptions } from './arguments.js'
import { Classes } from './classes.js'
import { fields } from './clients.js'
import type { Heir } from './inheritance.js'
import { type Sender, SkippedError } from './sender.js'
import type { Terms } from './terms.js'
import { type Settings, UnavailableError } from './types.js'

// A computation that hangs loses its lease after this time.
const RENEWAL_MS_MAX = 300_000
const RENEWALS_PER_LEASE = 3
// How long AGAIN is left out after a server has refused it.
const OLDER_SERVER_MS = 60_000
// A second invalidation would void the lease of the caller that was first. DELIFEQ would reach a class's origin.
const DISCARD = "if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('INVALIDATE', 'KEYS', KEYS[1]) end"

export type Tokens = Map<string, Buffer>
type Lookup = [state: Buffer, valueOrLeaseId: Buffer | null, token: Buffer | null]
type Policy = Required<Pick<Settings, 'serializer' | 'fallback' | 'onError'>>

export class Leases {
  readonly policy: Policy
  /** The number of refreshes that are running in the background. */
  refreshes = 0
  readonly #sender: Sender
  readonly #classes: Classes
  #olderUntil = 0

  constructor (sender: Sender, policy: Policy) {
    this.#sender = sender
    this.#classes = new Classes(sender)
    this.policy = policy
  }

  async lookUp (keys: string[], terms: Terms, again: boolean): Promise<Array<Lookup | Error>> {
    if (terms.ttlMs && terms.staleMs && this.#classes.isDue) await this.#classes.update(keys[0]!).catch(error => this.policy.fallback && this.fallBack(error))
    const replies = await Promise.all(keys.map(key => this.#get(key, terms, again && performance.now() >= this.#olderUntil)))
    const outage = replies.find(reply => reply instanceof UnavailableError)
    if (outage && this.policy.fallback) this.fallBack(outage)
    return replies
  }

  /** Throws the error, unless it is an outage in which the caller goes on without the cache. */
  fallBack (error: unknown): null {
    if (!(this.policy.fallback && error instanceof UnavailableError)) throw error
    if (!(error instanceof SkippedError)) this.policy.onError(error)
    return null
  }

  /** An entry that cannot be decoded is a miss. */
  decode (key: string, data: Buffer | null): { value: unknown } | null {
    try {
      return data && { value: this.policy.serializer.deserialize(data) }
    } catch (cause) {
      this.policy.onError(new Error(`'${key}' counts as missing, because it cannot be decoded`, { cause }))
      return null
    }
  }

  async renewing<T> (tokens: Tokens, { renews, leaseMs }: Terms, work: () => Promise<T>): Promise<T> {
    const held = new Map(tokens)
    const began = performance.now()
    let renewedAt = began
    const renew = async (token: Buffer, key: string): Promise<void> => {
      // A key has one renewal on its way at most, and none after a refusal.
      held.delete(key)
      const reply = await this.#sender.sendFor('LEASE.RENEW', key, [token, leaseMs]).then(Number, (error: unknown) => error)
      if (reply === 1) renewedAt = performance.now()
      if (reply === 1 || reply instanceof UnavailableError) held.set(key, token)
    }
    const tick = (): void => performance.now() - began < RENEWAL_MS_MAX ? held.forEach(renew) : clearInterval(timer)
    const timer = renews && held.size ? setInterval(tick, leaseMs / RENEWALS_PER_LEASE).unref() : undefined
    const result = await work().finally(() => clearInterval(timer))
    if (tokens.size && performance.now() - renewedAt > leaseMs) {
      this.policy.onError(new Error(`'${[...tokens.keys()][0]}' is not cached, because its computation outlasted the lease; raise \`lease\``))
    }
    return result
  }

  /** Stores data with its tags. It removes the token if that is used up. */
  async store ({ key, data, tags }: { key: string, data: Buffer, tags: string[] }, tokens: Tokens, terms: Terms): Promise<void> {
    try {
      await this.#sender.sendFor('LEASE.SET', key, [tokens.get(key)!, data, ...writeOptions(this.#classes.fit(key, terms).expiryMs, tags)])
      tokens.delete(key)
    } catch (error) {
      if (error instanceof UnavailableError) tokens.delete(key)
      else if (!(error as Error).message.startsWith('OOM ')) throw error
      this.policy.onError(error as Error)
    }
  }

  /** A lease that cannot be ended runs out. */
  async end (tokens: Iterable<[string, Buffer | null]>): Promise<void> {
    await Promise.allSettled([...tokens].map(([key, token]) => token && this.#sender.sendFor('LEASE.END', key, [token])))
  }

  /** Removes an entry that still has this data, because only a missing or stale key has a lease. */
  async discard (name: string, data: Buffer): Promise<void> {
    const key = this.#sender.key(name)
    try {
      await this.#sender.send(['EVAL', DISCARD, 1, key, data], { key })
    } catch (error) {
      // The user may lack the right to run scripts.
      if (!(error instanceof UnavailableError)) await this.#sender.send(['INVALIDATE', 'KEYS', key], { key })
    }
  }

  /** Only the server knows the tags that a stored value has inherited or taken from its result. */
  async passOnTags (key: string, terms: Terms, heir: Heir): Promise<void> {
    const reply = await this.#sender.sendFor<object | null>('META', key, [], { isOptional: true }).catch(() => undefined)
    if (reply === null) heir.isOutdated = true
    else heir.inherit(reply ? (fields(reply).get('tags') as Buffer[]).map(String) : terms.tags(key))
  }

  #get (key: string, terms: Terms, again: boolean): Promise<Lookup | Error> {
    const { staleMs } = this.#classes.fit(key, terms)
    const words = [terms.leaseMs, 'WAIT', 0, ...staleMs === undefined ? [] : ['STALE', staleMs], ...again ? ['AGAIN'] : []]
    const onLate = (reply: unknown): unknown => this.end([[key, (reply as Lookup)[2]]])
    return this.#sender.sendFor<Lookup>('LEASE.GET', key, words, { isOptional: this.policy.fallback, onLate }).catch((error: Error) => {
      if (!again || error instanceof UnavailableError) return error
      this.#olderUntil = performance.now() + OLDER_SERVER_MS
      return this.#get(key, terms, false)
    })
  }
}
