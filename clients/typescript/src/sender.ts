// Sends commands within a time limit, and repeats them while the cache fails over.
import { setTimeout as sleep } from 'node:timers/promises'
import type { Word } from './arguments.js'
import { type Adapter, adapt } from './clients.js'
import type { Failure } from './connections.js'
import { BRIEF_MS, Health } from './health.js'
import { type Client, UnavailableError, UnknownOutcomeError } from './types.js'

const PAUSE_MS_MIN = 5
const PAUSE_MS_MAX = 250
// Node's timers overflow beyond this.
const TIMER_MS_MAX = 2 ** 31 - 1
// An error reply begins with a code in capitals. The errors of the clients and their sockets do not.
const REPLY = /^[A-Z]{3,} /
const PASSING_REPLY = /^(ASK|BUSY|CLUSTERDOWN|LOADING|MASTERDOWN|MOVED|NOREPLICAS|READONLY|TRYAGAIN|UNKNOWN) /

/** The command was not sent, because the cache is known to be down. */
export class SkippedError extends UnavailableError {}

class NoReplyError extends Error {}

export interface Request {
  /** The key by which a cluster client routes the command. */
  key?: Buffer
  /** The caller can do without the command, so it is rarely sent while the cache is down. */
  isOptional?: boolean
  /** Gets a reply that arrives after the time limit, as when the client has queued the command until it reconnects. */
  onLate?: (reply: unknown) => unknown
}

/** Waits before the next attempt, for a small part of the time since the first. */
export async function pause (began: number): Promise<void> {
  await sleep(Math.min(PAUSE_MS_MIN + (performance.now() - began) / 4, PAUSE_MS_MAX) * (1 + Math.random()) / 2)
}

export class Sender {
  readonly #health: Health
  readonly #adapter: Adapter
  /** A failure to connect that an answer has followed, so that it explains no later command. */
  #pastFailure: Failure | undefined

  constructor (client: Client, timeoutMs: number) {
    this.#adapter = adapt(client)
    this.#health = new Health(Math.min(timeoutMs, TIMER_MS_MAX))
  }

  /** The key as the server sees it. */
  key (name: string): Buffer {
    return Buffer.concat([this.#adapter.prefix, Buffer.from(name)])
  }

  /** A glob pattern as the server sees it. The prefix is escaped, so that it matches only itself. */
  pattern (pattern: string): Buffer {
    const literal = this.#adapter.prefix.toString('latin1').replace(/[*?[\]\\]/g, '\\$&')
    return Buffer.concat([Buffer.from(literal, 'latin1'), Buffer.from(pattern)])
  }

  /** Sends a command whose first argument is its key. */
  sendFor<T> (command: string, name: string, rest: Word[], request?: Request): Promise<T> {
    const key = this.key(name)
    return this.send([command, key, ...rest], { key, ...request })
  }

  /** Returns the reply. */
  async send<T> (command: Word[], { key, isOptional = false, onLate }: Request = {}): Promise<T> {
    const words = command.map(word => Buffer.isBuffer(word) ? word : String(word))
    const health = this.#health
    const { answers, isDown } = health
    const timeoutMs = health.admit(isOptional)
    const pastFailure = this.#pastFailure
    if (timeoutMs === undefined) throw new SkippedError(this.#explained(`the cache is down, so ${words[0]} was not sent`, pastFailure))
    const began = performance.now()
    let isInDoubt = false
    for (;;) {
      let transmissions = 0
      let attempt, reply
      try {
        attempt = this.#adapter.call(words, key, () => { transmissions++ })
        reply = await within(began + timeoutMs - performance.now(), attempt)
      } catch (cause) {
        const message = messageOf(cause)
        if (isRefusal(message, words)) {
          this.#noteAnswer()
          if (cause instanceof Error && message.startsWith('ERR unknown command')) cause.message += ' (the server is not Ringlane, which this package needs)'
          throw cause
        }
        isInDoubt ||= transmissions > 1 || !REPLY.test(message) || message.startsWith('UNKNOWN ')
        if (cause instanceof NoReplyError) {
          if (isDown) health.unanswered.add(attempt)
          health.noteTimeout(answers)
          void this.#follow(attempt, words, onLate)
        } else if (!(isDown && timeoutMs <= BRIEF_MS) && !this.#adapter.isClosed()) {
          await pause(began)
          if (performance.now() - began < timeoutMs) continue
          health.noteTimeout(answers)
        }
        throw new UnavailableError(this.#explained(`the cache did not confirm ${words[0]}: ${message}`, pastFailure), { cause })
      }
      this.#noteAnswer()
      // If the first transmission was applied, the second reports a conflict, and the caller would make its change twice.
      if (words[0] === 'SET' && reply === null && (isInDoubt || transmissions > 1)) {
        throw new UnknownOutcomeError(`the write of '${key}' may have been applied; read the key to find out`)
      }
      return reply as T
    }
  }

  /** Awaits an attempt whose caller has left. If `onLate` fails, what the command has taken expires. */
  async #follow (attempt: unknown, words: Word[], onLate: Request['onLate']): Promise<void> {
    try {
      const reply = await attempt
      this.#noteAnswer()
      await onLate?.(reply)
    } catch (cause) {
      this.#health.unanswered.delete(attempt)
      if (isRefusal(messageOf(cause), words)) this.#noteAnswer()
    }
  }

  #noteAnswer (): void {
    this.#health.noteAnswer()
    this.#pastFailure = this.#adapter.connections.failure
  }

  /** Adds the client's latest failure to connect, unless that was over before the command began. */
  #explained (message: string, pastFailure: Failure | undefined): string {
    const { failure } = this.#adapter.connections
    const isNews = failure && failure !== pastFailure && !message.includes(failure.message)
    return isNews ? `${message}; the client's last error was: ${failure.message}` : message
  }
}

function messageOf (cause: unknown): string {
  return cause instanceof Error ? cause.message || cause.constructor.name : String(cause)
}

/** Whether repeating the command is useless. A cluster refuses the newer ones until all its nodes are upgraded. */
function isRefusal (message: string, words: Word[]): boolean {
  const isNewer = words[0] === 'LEASE.RENEW' || (words[0] === 'LEASE.GET' && words.at(-1) === 'AGAIN')
  return (isNewer && message.includes('needs a cluster whose nodes')) || (REPLY.test(message) && !PASSING_REPLY.test(message))
}

/** Both clients can keep a command for as long as they have no connection. */
function within (ms: number, attempt: Promise<unknown>): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => reject(new NoReplyError('there was no reply in time')), Math.max(ms, 1))
    attempt.then(resolve, reject).finally(() => clearTimeout(timer))
  })
}
