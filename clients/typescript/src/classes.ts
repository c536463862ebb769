// Fits the option `stale` to the classes of the server, which change every expiry that they are given.
import { milliseconds } from './arguments.js'
import { fields } from './clients.js'
import type { Sender } from './sender.js'
import { type Duration, UnavailableError } from './types.js'

const CLASSES_AGE_MS_MAX = 60_000

interface Class { prefix: Buffer, staleMs: number, ttlMsMax: number, jitterPercent: number }

export class Classes {
  readonly #sender: Sender
  #classes: Class[] = []
  #dueAt = 0

  constructor (sender: Sender) {
    this.#sender = sender
  }

  get isDue (): boolean {
    return performance.now() >= this.#dueAt
  }

  /** Asks the node of this key. It rejects only if the cache is down. */
  async update (name: string): Promise<void> {
    try {
      const reply = await this.#sender.send<object[]>(['CLASS', 'LIST'], { key: this.#sender.key(name), isOptional: true })
      this.#classes = reply.map(parsed).sort((a, b) => b.prefix.length - a.prefix.length)
    } catch (error) {
      // For a user who may not list classes, the option applies as it is.
      if (error instanceof UnavailableError) throw error
    }
    this.#dueAt = performance.now() + CLASSES_AGE_MS_MAX
  }

  /** Returns the expiry to send, and the last part of the resulting expiry in which the value is stale. */
  fit (name: string, { ttlMs, staleMs }: { ttlMs?: number, staleMs?: number }): { expiryMs?: number, staleMs?: number } {
    if (ttlMs === undefined || !staleMs) return { expiryMs: ttlMs, staleMs }
    const key = this.#sender.key(name)
    const rules = ttlMs && this.#classes.find(({ prefix }) => prefix.equals(key.subarray(0, prefix.length)))
    if (!rules) return { expiryMs: ttlMs + staleMs, staleMs }
    // Jitter is a share of the whole expiry, but shortens only the fresh time. Half of that must remain.
    const mostMs = Math.min(rules.ttlMsMax, Math.floor(ttlMs * 50 / rules.jitterPercent))
    const addedMs = Math.max(Math.min(staleMs - rules.staleMs, mostMs - ttlMs), 0)
    return { expiryMs: ttlMs + addedMs, staleMs: rules.staleMs + addedMs }
  }
}

function parsed (reply: object): Class {
  const options = fields(reply)
  const ms = (name: string): number => milliseconds(String(options.get(name) ?? '0s') as Duration)
  const jitterPercent = parseInt(String(options.get('jitter') ?? 0))
  return { prefix: options.get('prefix') as Buffer, staleMs: ms('stale'), ttlMsMax: ms('ttl-max') || Infinity, jitterPercent }
}
