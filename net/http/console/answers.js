// Converts command replies into convenient types. RESP2 returns maps and numbers as lists of strings.

import { toLenientText } from './bytes.js'

/** @param {any} value */
export const plain = value => value instanceof Uint8Array ? toLenientText(value) : value

/**
 * A list of names and values as pairs.
 * @param {any[]} flat
 * @returns {[any, any][]}
 */
export const pairs = flat => flat.flatMap((name, index) => index % 2 ? [] : [/** @type {[any, any]} */ ([name, flat[index + 1]])])

/**
 * A list of names and values as an object, with text for strings.
 * @param {any} flat
 * @returns {Record<string, any>}
 */
export function toObject (flat) {
  return Object.fromEntries(pairs(Array.isArray(flat) ? flat : []).map(([name, value]) => [plain(name), plain(value)]))
}
