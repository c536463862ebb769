// Caching patterns of the Ringlane server, on top of a client of ioredis or node-redis.
/// <reference types="node" preserve="true" />
export { Cache } from './cache.js'
export * from './types.js'
