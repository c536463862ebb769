// The checked options of one call.
import { escaped, milliseconds } from './arguments.js'
import type { Duration, Options } from './types.js'

// The lease of a caller that names none. It is renewed.
const LEASE_MS = 10_000

export const OPTIONS = ['ttl', 'stale', 'tags', 'resultTags', 'lease', 'staleOnError', 'background']

export interface Terms {
  leaseMs: number
  ttlMs?: number
  staleMs?: number
  renews: boolean
  stores: boolean
  staleOnError?: boolean
  background?: boolean
  tags: (key: string, value?: unknown) => string[]
}

export function termsOf<T> (options: Options<[string], T>, defaultLease?: Duration): Terms {
  const { ttl, stale, tags, resultTags, lease = defaultLease, staleOnError, background } = options
  const ttlMs = ttl === undefined ? undefined : milliseconds(ttl)
  const staleMs = stale === undefined ? undefined : milliseconds(stale)
  return {
    leaseMs: lease === undefined ? LEASE_MS : milliseconds(lease),
    ttlMs,
    staleMs,
    renews: lease === undefined,
    stores: ttlMs !== 0 || Boolean(staleMs),
    staleOnError,
    background,
    tags: (key, value) => [
      ...escaped(typeof tags === 'function' ? tags(key) : tags),
      ...escaped(value === undefined ? [] : resultTags?.(value as T))
    ]
  }
}
