// The options, results and errors of the package.

export type Duration = `${number}${'ms' | 's' | 'm' | 'h' | 'd'}`

/** A client of ioredis or node-redis: standalone, for Sentinel or for a cluster. */
export interface Client {
  sendCommand: (...args: never[]) => unknown
}

/** Turns values into bytes or text, and back. The module `node:v8` is a serializer. */
export interface Serializer {
  serialize: (value: unknown) => string | Buffer
  deserialize: (data: Buffer) => unknown
}

/** What a `T` is after it has been written as JSON and read again. */
export type Json<T> =
  unknown extends T ? T
    : T extends Plain | void ? T
      : T extends { toJSON: (...args: never[]) => infer J } ? J
        : T extends ReadonlyMap<unknown, unknown> | ReadonlySet<unknown> ? Record<string, never>
          : T extends readonly unknown[] ? { [K in keyof T]: Json<T[K]> }
            : { [K in keyof T as unknown extends T[K] ? K : T[K] extends (...args: never[]) => unknown ? never : K]: Json<T[K]> }

type Plain = string | number | boolean | null | undefined | readonly Plain[] | { readonly [name: string]: Plain }

/** Whether the results of a cache have the types of their computations, or what JSON leaves of those. */
export type Typing = 'computed' | 'json'

/** What a cache with the typing `S` returns for a `T`. */
export type Stored<T, S> = [S] extends ['json'] ? Json<T> : T

/** A function whose results are cached. */
export interface Cached<A extends unknown[], T> {
  (...args: A): Promise<T>
  /** Removes the result for these arguments, or rejects. */
  invalidate: (...args: A) => Promise<void>
}

export interface Settings {
  /** JSON by default. */
  serializer?: Serializer
  /** The time that a computation may take. By default, its lease is renewed for up to 5 minutes. */
  lease?: Duration
  /** How long a command is tried before the cache counts as down, by default 10 seconds. */
  timeout?: Duration
  /** Whether values are computed without the cache while it is down, as they are by default. */
  fallback?: boolean
  /** Gets the failures that no caller sees. By default they are warnings of the process. */
  onError?: (error: Error) => void
}

/** The options of a computed value. A function for `tags` gets the arguments `A`. */
export interface Options<A extends unknown[] = [key: string], T = unknown> {
  ttl?: Duration
  /** For this long after `ttl`, one caller computes a new value while the others get the old one. */
  stale?: Duration
  tags?: readonly string[] | ((...args: A) => readonly string[])
  /** Gives further tags for a computed value. */
  resultTags?: (value: T) => readonly string[]
  lease?: Duration
  /** Whether a caller whose refresh fails gets the stale value. */
  staleOnError?: boolean
  /** Whether the caller that refreshes a stale value gets it at once too. */
  background?: boolean
}

export interface Invalidation {
  keys?: readonly string[]
  tags?: readonly string[]
  classes?: readonly string[]
  patterns?: readonly string[]
}

/** A value with its version. A missing key has the value `undefined` and the version 0. */
export interface Versioned<T> {
  value: T | undefined
  version: bigint
}

export interface Rate {
  /** The requests that are allowed in the time `per`. */
  limit: number
  per: Duration
  /** The requests that are allowed at once, by default `limit`. */
  burst?: number
  cost?: number
  /** Whether the rate is part of the key, so that one name can have several limits. */
  separate?: boolean
}

/** The answer of a rate limit. Times are in seconds. */
export interface RateLimit {
  allowed: boolean
  remaining: number
  /** Null if the request is allowed, or costs more than the bucket holds. */
  retryAfter: number | null
  resetAfter: number
}

/** The cache did not confirm a command within `timeout`. The command may or may not have run. */
export class UnavailableError extends Error {
  override name = 'UnavailableError'
}

/** The reply to a versioned write was lost, and the key has changed, perhaps by that very write. */
export class UnknownOutcomeError extends Error {
  override name = 'UnknownOutcomeError'
}

/** Another caller held the lock for the whole wait. */
export class LockBusyError extends Error {
  override name = 'LockBusyError'
}

/** The lock expired or was removed while it was in use, so another caller may have held it. */
export class LockLostError extends Error {
  override name = 'LockLostError'
}
