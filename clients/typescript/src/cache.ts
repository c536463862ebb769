// The operations of a cache.
import { type Word, escaped, listed, milliseconds, writeOptions } from './arguments.js'
import { type Compute, Leases } from './leases.js'
import { Sender, pause } from './sender.js'
import type { Client, Duration, Invalidation, Options, Rate, RateLimit, Serializer, Settings, Versioned } from './types.js'
import { LockBusyError, LockLostError } from './types.js'

// The server's limit for one INVALIDATE.
const TAGS_MAX = 1024
const LOCK_TTL = '30s'
const JSON_SERIALIZER: Serializer = { serialize: JSON.stringify, deserialize: data => JSON.parse(data.toString()) }

/** Wraps a client of ioredis or node-redis. The rest of the application can go on using that client. */
export class Cache {
  readonly #sender: Sender
  readonly #leases: Leases
  readonly #settings: Required<Settings>

  constructor (client: Client, settings: Settings = {}) {
    const { serializer = JSON_SERIALIZER, lease = '10s', timeout = '10s', fallback = true } = settings
    const { onError = (error: Error) => process.emitWarning(error) } = settings
    this.#settings = { serializer, lease, timeout, fallback, onError }
    this.#sender = new Sender(client, milliseconds(timeout))
    this.#leases = new Leases(this.#sender, this.#settings)
  }

  /** Returns the key's value. Of all callers that miss it together, one computes it and the others wait. */
  async getOrCompute<T> (key: string, compute: () => T | PromiseLike<T>, options: Options = {}): Promise<T> {
    const values = await this.#leases.fetch<T>([key], async () => new Map([[key, await compute()]]), options)
    return values.get(key) as T
  }

  /** Does the same for many keys. `compute` gets the missing ones, and leaves out those without a value. */
  getOrComputeMany<T> (keys: readonly string[], compute: Compute<T>, options: Options = {}): Promise<Map<string, T>> {
    return this.#leases.fetch(keys, compute, options)
  }

  /** Caches the results of a function. `key`, and a function for `tags`, get its arguments. */
  cached<A extends unknown[], T> (
    compute: (...args: A) => T | PromiseLike<T>,
    { key, tags, ...options }: NoInfer<Options<A> & { key: (...args: A) => string }>
  ): (...args: A) => Promise<T> {
    return async (...args) => this.getOrCompute(key(...args), () => compute(...args), {
      ...options,
      tags: typeof tags === 'function' ? () => tags(...args) : tags
    })
  }

  /** Removes values from the cache, or rejects. It is safe to repeat. */
  async invalidate ({ keys, tags, classes, patterns, ...unknown }: Invalidation): Promise<void> {
    if (Object.keys(unknown).length) throw new TypeError('invalidate takes only keys, tags, classes and patterns')
    const names = escaped(tags)
    const keyless: Word[][] = [
      ...listed(classes).map(name => ['CLASS', name]),
      ...listed(patterns).map(pattern => ['MATCH', this.#sender.pattern(pattern)])
    ]
    while (names.length) keyless.push(['TAGS', ...names.splice(0, TAGS_MAX)])
    await Promise.all([
      ...listed(keys).map(name => this.#sender.key(name)).map(key => this.#sender.send(['INVALIDATE', 'KEYS', key], { key })),
      ...keyless.map(words => this.#sender.send(['INVALIDATE', ...words]))
    ])
  }

  /** Returns a value with the version that `setIfVersion` needs. */
  async getVersioned<T = unknown> (key: string): Promise<Versioned<T>> {
    const reply = await this.#sender.sendFor<object | null>('META', key, ['VALUE'])
    if (reply === null) return { value: undefined, version: 0n }
    const flat: unknown[] = Array.isArray(reply) ? reply : Object.entries(reply).flat()
    const field = (name: string): unknown => flat[flat.findIndex((it, at) => at % 2 === 0 && String(it) === name) + 1]
    if (field('version') === null) throw new Error(`'${key}' has no version; create it with setIfVersion and the version 0`)
    const value = this.#settings.serializer.deserialize(field('value') as Buffer) as T
    return { value, version: BigInt(String(field('version'))) }
  }

  /** Writes a value if the key still has this version. Returns the new version, or null after a conflict. */
  async setIfVersion (
    key: string, value: unknown, version: bigint, { ttl, tags }: { ttl?: Duration, tags?: readonly string[] } = {}
  ): Promise<bigint | null> {
    const options = writeOptions(ttl === undefined ? undefined : milliseconds(ttl), tags)
    const data = Buffer.from(this.#settings.serializer.serialize(value))
    const reply = await this.#sender.sendFor<Buffer | null>('SET', key, [data, 'IFVERSION', version, ...options])
    return reply === null ? null : BigInt(String(reply))
  }

  /** Takes `cost` requests from the rate limit with this name, if they are allowed. */
  async rateLimit (name: string, { limit, per, burst = limit, cost = 1 }: Rate): Promise<RateLimit> {
    const perMs = milliseconds(per)
    // The command takes whole seconds.
    const rate = perMs % 1000 ? [limit * 1000, perMs] : [limit, perMs / 1000]
    const reply = await this.#sender.sendFor<unknown[]>('CL.THROTTLE', `rate:${name}`, [burst - 1, ...rate, cost])
    const [limited, , remaining, retryAfter, resetAfter] = reply.map(Number) as [number, number, number, number, number]
    return { allowed: !limited, remaining, retryAfter: retryAfter < 0 ? null : retryAfter, resetAfter }
  }

  /** Runs `work` with the fencing token of a lock, which lasts for at most `ttl`. `wait` is `ttl` by default. */
  async lock<T> (
    name: string, work: (token: bigint) => T | PromiseLike<T>, { ttl = LOCK_TTL, wait = ttl }: { ttl?: Duration, wait?: Duration } = {}
  ): Promise<T> {
    const token = await this.#acquire(name, milliseconds(ttl), milliseconds(wait))
    try {
      const result = await work(token)
      // An UNLOCK that the client has repeated also returns 0, so only a renewal shows that the lock was lost.
      await this.renewLock(name, token, ttl)
      return result
    } finally {
      await this.#unlock(name, token)
    }
  }

  /** Makes a lock last for `ttl` from now, or rejects with `LockLostError`. */
  async renewLock (name: string, token: bigint, ttl: Duration = LOCK_TTL): Promise<void> {
    if (Number(await this.#sender.sendFor('LOCK.RENEW', `lock:${name}`, [token, milliseconds(ttl)]))) return
    throw new LockLostError(`the lock '${name}' expired or was removed while in use; raise \`ttl\`, or renew it`)
  }

  async #acquire (name: string, ttlMs: number, waitMs: number): Promise<bigint> {
    const began = performance.now()
    const onLate = (token: unknown): unknown => token && this.#unlock(name, token as Buffer)
    for (;;) {
      // With WAIT, the command would hold up the connection, which the holder may need.
      const token = await this.#sender.sendFor<Buffer | null>('LOCK', `lock:${name}`, [ttlMs], { onLate })
      if (token) return BigInt(String(token))
      if (performance.now() - began >= waitMs) throw new LockBusyError(`another caller holds the lock '${name}'`)
      await pause(began)
    }
  }

  async #unlock (name: string, token: Word): Promise<void> {
    await this.#sender.sendFor('UNLOCK', `lock:${name}`, [token]).catch(this.#settings.onError)
  }
}
