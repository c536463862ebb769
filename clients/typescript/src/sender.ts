// Sends commands within a time limit, and repeats them while the cache fails over.
import { setTimeout as sleep } from 'node:timers/promises'
import type { Word } from './arguments.js'
import { type Adapter, adapt } from './clients.js'
import { type Client, UnavailableError, UnknownOutcomeError } from './types.js'

const PAUSE_MS_MIN = 5
const PAUSE_MS_MAX = 250
// Node's timers overflow beyond this.
const TIMER_MS_MAX = 2 ** 31 - 1
// An error reply begins with a code in capitals. The errors of the clients and their sockets do not.
const REPLY = /^[A-Z]{3,} /
const PASSING_REPLY = /^(ASK|BUSY|CLUSTERDOWN|LOADING|MASTERDOWN|MOVED|NOREPLICAS|READONLY|TRYAGAIN|UNKNOWN) /

export interface Request {
  /** The key by which a cluster client routes the command. */
  key?: Buffer
  timeoutMs?: number
  /** Gets a reply that arrives after the time limit, as when the client has queued the command until it reconnects. */
  onLate?: (reply: unknown) => unknown
}

/** Waits before the next attempt, for a small part of the time since the first. */
export async function pause (began: number): Promise<void> {
  await sleep(Math.min(PAUSE_MS_MIN + (performance.now() - began) / 4, PAUSE_MS_MAX) * (1 + Math.random()) / 2)
}

export class Sender {
  readonly timeoutMs: number
  readonly #adapter: Adapter

  constructor (client: Client, timeoutMs: number) {
    this.#adapter = adapt(client)
    this.timeoutMs = Math.min(timeoutMs, TIMER_MS_MAX)
  }

  /** The key as the server sees it. */
  key (name: string): Buffer {
    return Buffer.concat([this.#adapter.prefix, Buffer.from(name)])
  }

  /** The same for a glob pattern, in which the prefix must match only itself. */
  pattern (pattern: string): Buffer {
    const literal = this.#adapter.prefix.toString('latin1').replace(/[*?[\]\\]/g, '\\$&')
    return Buffer.concat([Buffer.from(literal, 'latin1'), Buffer.from(pattern)])
  }

  /** Sends a command whose first argument is its key. */
  sendFor<T> (command: string, name: string, rest: Word[], request?: Request): Promise<T> {
    const key = this.key(name)
    return this.send([command, key, ...rest], { key, ...request })
  }

  /** Returns the reply. The only SET that this takes is one with IFVERSION. */
  async send<T> (command: Word[], { key, timeoutMs = this.timeoutMs, onLate }: Request = {}): Promise<T> {
    const words = command.map(word => Buffer.isBuffer(word) ? word : String(word))
    const began = performance.now()
    let isInDoubt = false
    for (;;) {
      let transmissions = 0
      let reply
      try {
        const attempt = this.#adapter.call(words, key, () => { transmissions++ })
        reply = await within(began + timeoutMs - performance.now(), attempt, onLate)
      } catch (cause) {
        const message = cause instanceof Error ? cause.message || cause.constructor.name : String(cause)
        if (REPLY.test(message) && !PASSING_REPLY.test(message)) throw cause
        isInDoubt ||= transmissions > 1 || !REPLY.test(message) || message.startsWith('UNKNOWN ')
        await pause(began)
        if (performance.now() - began < timeoutMs) continue
        throw new UnavailableError(`the cache did not confirm ${words[0]}: ${message}`, { cause })
      }
      // If the first transmission was applied, the second reports a conflict, and the caller would make its change twice.
      if (words[0] === 'SET' && reply === null && (isInDoubt || transmissions > 1)) {
        throw new UnknownOutcomeError(`the write of '${key}' may have been applied; read the key to find out`)
      }
      return reply as T
    }
  }
}

/** Both clients can keep a command for as long as they have no connection. */
function within (ms: number, attempt: Promise<unknown>, onLate?: Request['onLate']): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => {
      reject(new Error('there was no reply in time'))
      // If that fails too, what the command has taken expires.
      attempt.then(onLate).catch(() => {})
    }, Math.max(ms, 1))
    attempt.then(resolve, reject).finally(() => clearTimeout(timer))
  })
}
