// Collects the tags of the cached values that a computation uses.
import { AsyncLocalStorage } from 'node:async_hooks'
import { TAGS_MAX } from './arguments.js'

const storage = new AsyncLocalStorage<Heir>()
const running = new Set<Heir>()

/** One computation. */
export class Heir {
  /** A value that it has used is gone, perhaps by a tag that can no longer be learned. */
  isOutdated = false
  readonly #tags = new Set<string>()

  static current (): Heir | undefined {
    // A promise can outlive the computation that has made it.
    const heir = storage.getStore()
    return heir && running.has(heir) ? heir : undefined
  }

  async run<T> (compute: () => T | PromiseLike<T>): Promise<T> {
    running.add(this)
    try {
      return await storage.run(this, async () => await compute())
    } finally {
      running.delete(this)
    }
  }

  get tags (): ReadonlySet<string> {
    return this.#tags
  }

  inherit (tags: Iterable<string>): void {
    if (this.#tags.size <= TAGS_MAX) for (const tag of tags) this.#tags.add(tag)
  }

  addedTo (own: string[], key: string, onError: (error: Error) => void): string[] {
    const tags = [...new Set([...own, ...this.#tags])]
    const countMax = Math.max(TAGS_MAX, own.length)
    if (tags.length > countMax) onError(new Error(`'${key}' does not inherit all tags, because a key has at most ${TAGS_MAX}`))
    return tags.slice(0, countMax)
  }
}
