// Caching patterns of the Ringlane server, on top of a client of ioredis or node-redis.
/// <reference types="node" preserve="true" />
import { Cache as Class } from './cache.js'
import type { Serializer } from './types.js'

export const Cache = Class
/** Without an argument, this type takes a cache with any serializer. */
export type Cache<S extends Serializer | undefined = any> = Class<S>
export * from './types.js'
