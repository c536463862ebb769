// Gives one interface to the clients of ioredis and node-redis. It imports neither, so an application needs only its own.
import { Connections } from './connections.js'
import type { Client } from './types.js'

type Bytes = string | Buffer

export interface Adapter {
  /** The client's `keyPrefix`. Neither library adds it to commands that it does not know. */
  prefix: Buffer
  /** Whether the client will not connect unless the application tells it to. */
  isClosed: () => boolean
  connections: Connections
  /** Sends a command to the node of `key`, and returns a reply with Buffers. It calls `onSent` for each transmission. */
  call: (words: Bytes[], key: Buffer | undefined, onSent: () => void) => Promise<unknown>
}

interface IoredisCommand {
  promise: Promise<unknown>
  getKeys: () => Buffer[]
  toWritable: (socket: unknown) => Bytes
}

interface Ioredis {
  status: string
  options: { keyPrefix?: Bytes }
  callBuffer: (this: unknown, ...words: Bytes[]) => Promise<unknown>
  sendCommand: (command: IoredisCommand) => unknown
}

interface NodeRedis {
  isOpen?: boolean
  _keyPrefix?: Bytes
  _execute: (isReadonly: boolean, run: (client: NodeRedis) => Promise<unknown>) => Promise<unknown>
  sendCommand: (...args: unknown[]) => Promise<unknown>
}

// The types of RESP are numbered by their first characters.
const RAW = { typeMapping: { ['$'.charCodeAt(0)]: Buffer, ['%'.charCodeAt(0)]: Array } }

export function adapt (client: Client): Adapter {
  if (typeof client?.sendCommand !== 'function') throw new TypeError('Cache needs a client of ioredis or node-redis')
  return 'callBuffer' in client ? ioredis(client as Ioredis) : nodeRedis(client as NodeRedis)
}

/** A map, which most clients return as an array. */
export function fields (reply: object): Map<string, unknown> {
  if (!Array.isArray(reply)) return new Map(Object.entries(reply))
  return new Map(reply.flatMap((name, at) => at % 2 ? [] : [[String(name), reply[at + 1]]]))
}

function ioredis (client: Ioredis): Adapter {
  const call: Adapter['call'] = (words, key, onSent) => {
    // ioredis builds the command for this stand-in, which has no prefix, and names its key. A cluster client would
    // otherwise send it to a random node, and fetch the map of slots after each MOVED.
    const sendCommand = (command: IoredisCommand): Promise<unknown> => {
      const toWritable = command.toWritable.bind(command)
      command.getKeys = () => key ? [key] : []
      command.toWritable = socket => {
        onSent()
        return toWritable(socket)
      }
      client.sendCommand(command)
      return command.promise
    }
    return client.callBuffer.call({ options: {}, sendCommand }, ...words)
  }
  const connections = Connections.of(client)
  return { prefix: Buffer.from(client.options.keyPrefix ?? ''), isClosed: () => client.status === 'end', connections, call }
}

function nodeRedis (client: NodeRedis): Adapter {
  const connections = Connections.of(client)
  const call: Adapter['call'] = (words, key, onSent) => {
    if ('masters' in client) return client.sendCommand(key, false, words, RAW)
    const send = (target: NodeRedis): Promise<unknown> => {
      // The Sentinel client of version 5 does not pass on the errors of its connection to the primary.
      if (target !== client) connections.include(target)
      onSent()
      return target.sendCommand(words, RAW)
    }
    // Only a Sentinel client repeats a command whose connection broke.
    return '_execute' in client ? client._execute(false, send) : send(client)
  }
  return { prefix: Buffer.from(client._keyPrefix ?? ''), isClosed: () => client.isOpen === false, connections, call }
}
