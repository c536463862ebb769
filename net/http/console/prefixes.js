// Estimates the memory of each key prefix from a sample. SCAN returns keys in hash order, so its first keys are a
// random sample.

import { readable } from './bytes.js'
import { element } from './elements.js'
import { bar } from './chart.js'
import { bytes, count, percent } from './forms.js'
import { Panel } from './panel.js'
import { Refusal, ask } from './server.js'
import { Table } from './table.js'

const SAMPLES = 1000
const PREFIXES_MAX = 10
const PREFIX_BYTES_MAX = 64
/** What ends a prefix: `:` `/` `.` `|` `-` `_`, the first of these that keys have. */
const ENDS = [0x3a, 0x2f, 0x2e, 0x7c, 0x2d, 0x5f]

/** @typedef {{ prefix: string, keys: number, size: number, part: number }} Prefix */

/** @param {Uint8Array} key */
export function prefixOf (key) {
  const head = key.subarray(0, PREFIX_BYTES_MAX)
  const end = ENDS.map(byte => head.indexOf(byte)).find(at => at > 0)
  return end === undefined ? 'no prefix' : `${readable(head.subarray(0, end + 1))}*`
}

/**
 * What each prefix takes in all, if the rest is like the samples.
 * @param {{ key: Uint8Array, size: number }[]} samples
 * @param {number} keysInAll
 * @returns {Prefix[]}
 */
export function estimate (samples, keysInAll) {
  const scale = keysInAll / (samples.length || 1)
  const all = samples.reduce((sum, { size }) => sum + size, 0)
  /** @type {Map<string, { keys: number, size: number }>} */
  const sums = new Map()
  for (const { key, size } of samples) {
    const prefix = prefixOf(key)
    const sum = sums.get(prefix) ?? { keys: 0, size: 0 }
    sums.set(prefix, { keys: sum.keys + 1, size: sum.size + size })
  }
  return [...sums].map(([prefix, { keys, size }]) => ({ prefix, keys: keys * scale, size: size * scale, part: size / (all || 1) }))
    .sort((a, b) => b.size - a.size)
}

export class Prefixes {
  constructor () {
    this.table = new Table('Largest prefixes', [
      { title: 'Prefix', show: (/** @type {Prefix} */ { prefix }) => element('code', { title: prefix }, prefix) },
      { title: 'Share', show: ({ part }) => bar(part, percent(part)) },
      { title: 'Memory', show: ({ size }) => `~${bytes(size)}`, isNumber: true },
      { title: 'Keys', show: ({ keys }) => `~${count(keys)}`, isNumber: true }
    ], { rowsMax: PREFIXES_MAX, empty: 'There are no keys.' })
    this.panel = new Panel('Largest prefixes', { id: 'prefixes', action: 'Refresh', run: () => this.look() }, this.table.node)
    this.node = this.panel.node
    this.hasLooked = false
  }

  async update () {
    if (this.hasLooked) return
    this.hasLooked = true
    await this.panel.during(() => this.look())
  }

  async look () {
    const answers = await ask([['DBSIZE'], ['SCAN', '0', 'COUNT', String(SAMPLES)]])
    const refusal = answers.find(answer => answer instanceof Refusal)
    if (refusal) throw refusal
    const [size, [, found]] = answers
    /** @type {Uint8Array[]} */
    const keys = found.slice(0, SAMPLES)
    const sizes = keys.length > 0 ? await ask(keys.map(key => ['MEMORY', 'USAGE', key])) : []
    const samples = keys.map((key, index) => ({ key, size: sizes[index] }))
      .filter(({ size }) => !(size instanceof Refusal) && size !== null)
    this.table.update(estimate(samples, size))
    this.panel.say(samples.length < size ? `Estimated from ${count(samples.length)} of ${count(size)} keys.` : '')
  }
}
