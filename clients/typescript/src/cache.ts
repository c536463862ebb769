// The operations of a cache.
import { TAGS_MAX, type Word, escaped, isDuration, listed, milliseconds, writeOptions } from './arguments.js'
import { fields } from './clients.js'
import { type Compute, Fetch } from './fetch.js'
import { OBJECT_TEXT, checkedKey, derivedKey } from './keys.js'
import { Leases } from './leases.js'
import { Sender, pause } from './sender.js'
import { OPTIONS, termsOf } from './terms.js'
import type { Cached, Client, Duration, Invalidation, Options, Rate, RateLimit, Serializer, Settings, Stored, Typing, Versioned } from './types.js'
import { LockBusyError, LockLostError } from './types.js'
import { Ambiguity, collisionCheck, optionsCheck } from './warnings.js'

const LOCK_TTL = '30s'
const JSON_SERIALIZER: Serializer = { serialize: JSON.stringify, deserialize: data => JSON.parse(data.toString()) }

/** Wraps a client of ioredis or node-redis. The rest of the application can go on using that client. */
export class Cache<S extends Typing = 'computed'> {
  readonly #sender: Sender
  readonly #leases: Leases
  readonly #lease: Duration | undefined
  readonly #checkOptions: ReturnType<typeof optionsCheck>
  readonly #checkCollision: ReturnType<typeof collisionCheck>
  readonly #rates: Ambiguity
  readonly #objects: Ambiguity

  constructor (client: Client, settings: Settings = {}) {
    const { serializer = JSON_SERIALIZER, lease, timeout = '10s', fallback = true } = settings
    const { onError = (error: Error) => process.emitWarning(error) } = settings
    this.#checkCollision = collisionCheck(client, (settings as { prefix?: unknown }).prefix, onError)
    this.#checkOptions = optionsCheck(onError)
    this.#checkOptions(settings, ['serializer', 'lease', 'timeout', 'fallback', 'onError'])
    this.#sender = new Sender(client, milliseconds(timeout))
    this.#leases = new Leases(this.#sender, { serializer, fallback, onError })
    this.#lease = lease
    this.#rates = new Ambiguity('different rate limits share it; pass `separate: true`', onError)
    this.#objects = new Ambiguity('all objects have this text; use a property, such as an id', onError)
  }

  /** Returns the key's value, or `undefined`. */
  async get<T = unknown> (key: string): Promise<Stored<T, S> | undefined> {
    this.#checkValueKey(key)
    const reply = this.#sender.sendFor<Buffer | null>('GET', key, [], { isOptional: this.#leases.policy.fallback })
    return this.#leases.decode(key, await reply.catch(error => this.#leases.fallBack(error)))?.value as Stored<T, S> | undefined
  }

  /** Stores a value. Returns false if the cache is down. */
  async set (key: string, value: unknown, options: { ttl?: Duration, tags?: readonly string[] } = {}): Promise<boolean> {
    this.#checkOptions(options, ['ttl', 'tags'])
    this.#checkValueKey(key)
    const { ttlMs } = termsOf(options)
    if (ttlMs === 0 || value === undefined) return this.invalidate({ keys: [key] }).then(() => true)
    const words = [Buffer.from(this.#leases.policy.serializer.serialize(value)), ...writeOptions(ttlMs, options.tags)]
    return await this.#sender.sendFor('SET', key, words).catch(error => this.#leases.fallBack(error)) !== null
  }

  /** Returns the key's value. Of all callers that miss it together, one computes it and the others wait. */
  async getOrCompute<T> (key: string, compute: () => T | PromiseLike<T>, options: NoInfer<Options<[key: string], T>> = {}): Promise<Stored<T, S>> {
    const values = await this.#fetch<T>([key], async () => new Map([[key, await compute()]]), options)
    return values.get(key) as Stored<T, S>
  }

  /** Works like `getOrCompute` for many keys. `compute` gets the missing ones, and leaves out those without a value. */
  async getOrComputeMany<T> (
    keys: readonly string[], compute: Compute<T>, options: NoInfer<Options<[key: string], T>> = {}
  ): Promise<Map<string, Stored<T, S>>> {
    return await this.#fetch([...listed(keys)], compute, options) as Map<string, Stored<T, S>>
  }

  /** Caches the results of a function. `key`, and a function for `tags`, get its arguments. Without `key`, it is derived. */
  cached<A extends unknown[], T> (
    compute: (...args: A) => T | PromiseLike<T>,
    options: NoInfer<Options<A, T> & { key?: (...args: A) => string, name?: string }> = {}
  ): Cached<A, Stored<T, S>> {
    this.#checkOptions(options, [...OPTIONS, 'key', 'name'])
    const { key, name, tags, ...rest } = options
    const keyOf = key === undefined ? derivedKey(compute, name) : checkedKey(key, this.#leases.policy.onError)
    const call = async (...args: A): Promise<Stored<T, S>> => this.getOrCompute<T>(keyOf(...args), () => compute(...args), {
      ...rest,
      tags: typeof tags === 'function' ? () => tags(...args) : tags
    })
    return Object.assign(call, { invalidate: async (...args: A) => this.invalidate({ keys: [keyOf(...args)] }) })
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
  async getVersioned<T = unknown> (key: string): Promise<Versioned<Stored<T, S>>> {
    this.#checkValueKey(key)
    const reply = await this.#sender.sendFor<object | null>('META', key, ['VALUE'])
    if (reply === null) return { value: undefined, version: 0n }
    const entry = fields(reply)
    if (entry.get('version') === null) throw new Error(`'${key}' has no version; create it with setIfVersion and the version 0`)
    const value = this.#leases.policy.serializer.deserialize(entry.get('value') as Buffer) as Stored<T, S>
    return { value, version: BigInt(String(entry.get('version'))) }
  }

  /** Writes a value if the key still has this version. Returns the new version, or null after a conflict. */
  async setIfVersion (
    key: string, value: unknown, version: bigint, options: { ttl?: Duration, tags?: readonly string[] } = {}
  ): Promise<bigint | null> {
    this.#checkOptions(options, ['ttl', 'tags'])
    this.#checkValueKey(key)
    const { ttlMs } = termsOf({ ttl: options.ttl })
    if (ttlMs === 0) throw new TypeError('a versioned value needs a `ttl` above 0, or none for no expiry')
    const data = Buffer.from(this.#leases.policy.serializer.serialize(value))
    const reply = await this.#sender.sendFor<Buffer | null>('SET', key, [data, 'IFVERSION', version, ...writeOptions(ttlMs, options.tags)])
    return reply === null ? null : BigInt(String(reply))
  }

  /** Takes `cost` requests from the rate limit with this name, if they are allowed. */
  async rateLimit (name: string, { limit, per, burst = limit, cost = 1, separate }: Rate): Promise<RateLimit> {
    const perMs = milliseconds(per)
    // The command takes whole seconds.
    const rate = perMs % 1000 ? [limit * 1000, perMs] : [limit, perMs / 1000]
    const key = separate ? `rate:${name}:${limit}/${perMs}/${burst}` : `rate:${name}`
    this.#checkKey(key)
    this.#rates.note(key, [limit, perMs, burst])
    const reply = await this.#sender.sendFor<unknown[]>('CL.THROTTLE', key, [burst - 1, ...rate, cost])
    const [limited, , remaining, retryAfter, resetAfter] = reply.map(Number) as [number, number, number, number, number]
    return { allowed: !limited, remaining, retryAfter: retryAfter < 0 ? null : retryAfter, resetAfter }
  }

  /** Runs `work` with the fencing token of a lock, which lasts for at most `ttl`. `wait` is `ttl` by default. */
  async lock<T> (
    name: string, work: (token: bigint) => T | PromiseLike<T>, options: { ttl?: Duration, wait?: Duration } = {}
  ): Promise<T> {
    this.#checkOptions(options, ['ttl', 'wait'])
    const { ttl = LOCK_TTL, wait = ttl } = options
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

  #fetch<T> (keys: readonly string[], compute: Compute<T>, options: Options<[string], T>): Promise<Map<string, unknown>> {
    this.#checkOptions(options, OPTIONS)
    for (const key of keys) this.#checkValueKey(key)
    return new Fetch(this.#leases, compute, termsOf(isDuration(options) ? { ttl: options } : options, this.#lease)).run(keys)
  }

  #checkValueKey (key: string): void {
    this.#checkKey(key)
    this.#checkCollision(key)
  }

  #checkKey (key: string): void {
    if (OBJECT_TEXT.test(key)) this.#objects.warn(key)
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
    await this.#sender.sendFor('UNLOCK', `lock:${name}`, [token]).catch(this.#leases.policy.onError)
  }
}
