// Learns why a client cannot connect, which its queued commands never tell. It opens no connection, and it does not
// listen for 'error', because that would silence what a client does when the application has no listener.
import { type EventEmitter, errorMonitor } from 'node:events'

// How Node.js words a failure to connect. The address follows.
const FAILURE = /\b(connect|getaddrinfo) E[A-Z_]+ .*/

/** Each failure to connect is an object of its own, even if its message is that of the last. */
export interface Failure {
  message: string
}

/** The further members are those of ioredis. */
interface Watched extends EventEmitter {
  stream?: { errored?: unknown }
  connector?: object
  nodes?: () => object[]
}

export class Connections {
  static readonly #byClient = new WeakMap<object, Connections>()
  /** The latest one, unless the client has become ready since. */
  failure: Failure | undefined
  readonly #included = new WeakSet<object>()

  /** All caches of a client share one set of listeners. */
  static of (client: object): Connections {
    const connections = Connections.#byClient.get(client) ?? new Connections()
    Connections.#byClient.set(client, connections)
    connections.include(client)
    return connections
  }

  /** Watches the client, or one that it uses for a node. */
  include (client: object): void {
    if (this.#included.has(client) || !('on' in client)) return
    this.#included.add(client)
    const watched = client as Watched
    watched.on('ready', () => { this.failure = undefined })
    for (const event of [errorMonitor, 'node error', 'node-error']) watched.on(event, this.#note)
    if ('callBuffer' in client) this.#includeIoredis(watched)
  }

  #includeIoredis (client: Watched): void {
    // It emits no 'error' unless the application listens for it.
    client.on('close', () => this.#note(client.stream?.errored))
    this.#note(client.stream?.errored)
    // It discards the errors of the connections on which it asks for the primary or the slots.
    this.#watchResults(client.connector, 'connectToSentinel')
    for (const node of client.nodes?.() ?? []) this.#watchResults(node, 'duplicate')
    client.on('+node', node => this.#watchResults(node, 'duplicate'))
  }

  /** Notes the errors of the connections that a method returns, if there is such a method. */
  #watchResults (owner: object | undefined, method: string): void {
    const open = owner && Reflect.get(owner, method)
    if (!owner || typeof open !== 'function') return
    Reflect.set(owner, method, (...args: unknown[]) => {
      const connection = open.apply(owner, args)
      connection?.on?.(errorMonitor, this.#note)
      return connection
    })
  }

  readonly #note = (error: unknown): void => {
    const message = failureIn(error)
    if (message) this.failure = { message }
  }
}

/** A host with several addresses gives an error for each. The Sentinel client of node-redis also emits text. */
function failureIn (error: unknown): string | undefined {
  if (error instanceof AggregateError) return error.errors.map(failureIn).filter(Boolean).join(', ')
  return FAILURE.exec(error instanceof Error ? error.message : String(error))?.[0]
}
