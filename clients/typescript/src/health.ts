// Knows whether a cache is down, and decides how long a command may then try it.

// How long a command waits for a cache that is known to be down. A later reply still ends the outage.
export const BRIEF_MS = 100
// While the cache is down, one write per `timeout` waits this long instead, because it may have to connect first.
const PROBE_MS = 1000
// While this many brief attempts have no reply, the cache is evidently still down.
const UNANSWERED_MAX = 4

export class Health {
  answers = 0
  readonly unanswered = new Set<unknown>()
  readonly #timeoutMs: number
  /** While the cache is down, the time before which no read tries it. */
  #probeAt: number | undefined

  constructor (timeoutMs: number) {
    this.#timeoutMs = timeoutMs
  }

  get isDown (): boolean {
    return this.#probeAt !== undefined
  }

  /** The time limit of a command, unless it is not to be sent. */
  admit (isOptional: boolean): number | undefined {
    if (this.#probeAt === undefined) return this.#timeoutMs
    const isDue = performance.now() >= this.#probeAt
    if (isDue) this.#probeAt = performance.now() + this.#timeoutMs
    else if (isOptional || this.unanswered.size >= UNANSWERED_MAX) return undefined
    return Math.min(isDue && !isOptional ? PROBE_MS : BRIEF_MS, this.#timeoutMs)
  }

  noteAnswer (): void {
    this.answers++
    this.#probeAt = undefined
    if (this.unanswered.size) this.unanswered.clear()
  }

  noteTimeout (answersBefore: number): void {
    // If other commands were served meanwhile, only a part of the cache is down.
    if (this.answers === answersBefore) this.#probeAt ??= performance.now() + this.#timeoutMs
  }
}
