// Turns durations and tags into the arguments of commands.
import type { Duration } from './types.js'

export type Word = string | Buffer | number | bigint

/** The server's limit for one key and for one INVALIDATE. */
export const TAGS_MAX = 1024
const UNITS_MS: Record<string, number> = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 }

export function milliseconds (duration: Duration): number {
  const [, count, unit = ''] = /^(\d+(?:\.\d+)?)([a-z]+)$/.exec(duration) ?? []
  const ms = Math.round(Number(count) * (UNITS_MS[unit] ?? NaN))
  if (Number.isNaN(ms)) throw new TypeError(`${duration} is not a duration, such as '500ms', '30s', '10m', '2h' or '7d'`)
  return ms
}

export function isDuration (value: unknown): value is Duration {
  return typeof value === 'string' && /^\d+(\.\d+)?(ms|s|m|h|d)$/.test(value)
}

/** Refuses a lone string, which would pass for a list of its letters. */
export function listed (names: readonly string[] = []): readonly string[] {
  if (typeof names === 'string') throw new TypeError(`expected an array of strings, such as ['${names}']`)
  return names
}

/** Replaces the characters that a tag cannot have, as a class does when it derives a tag from a key. */
export function escaped (tags?: readonly string[]): string[] {
  return listed(tags).map(tag => tag.replaceAll(' ', '%20').replaceAll(',', '%2C'))
}

/** The options of SET and LEASE.SET. */
export function writeOptions (ttlMs: number | undefined, tags?: readonly string[]): Word[] {
  const names = escaped(tags)
  return [...ttlMs === undefined ? [] : ['PX', ttlMs], ...names.length ? ['TAGS', names.length, ...names] : []]
}
