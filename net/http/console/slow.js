// Shows the slow log.

import { readable } from './bytes.js'
import { element } from './elements.js'
import { clock, microseconds } from './forms.js'
import { Panel } from './panel.js'
import { Table } from './table.js'
import { run } from './server.js'

const ENTRIES_MAX = 128
const REST = 10_000

/** @typedef {{ id: number, at: number, took: number, words: string, client: string }} Entry */

export class Slow {
  /** @param {number} entriesMax */
  constructor (entriesMax = ENTRIES_MAX) {
    this.entriesMax = Math.min(entriesMax, ENTRIES_MAX)
    this.table = new Table('Slow commands', [
      { title: 'Duration', show: (/** @type {Entry} */ { took }) => microseconds(took), isNumber: true, order: ({ took }) => took, value: ({ took }) => took, field: 'duration' },
      { title: 'Command', show: ({ words }) => element('code', {}, words) },
      { title: 'Time', show: ({ at }) => clock(at * 1000), order: ({ id }) => id, isMinor: true },
      { title: 'Client', show: ({ client }) => client, isMinor: true }
    ], { rowsMax: this.entriesMax, empty: 'The slow log is empty.' })
    this.panel = new Panel('Slow commands', { id: 'slowlog', hint: 'Commands that took longer than slowlog-log-slower-than' }, this.table.node)
    this.node = this.panel.node
    this.askedAt = -REST
  }

  async update () {
    if (performance.now() - this.askedAt < REST) return
    this.askedAt = performance.now()
    await this.panel.ifPermitted(() => this.ask())
  }

  async ask () {
    /** @type {any[][]} */
    const entries = await run('SLOWLOG', 'GET', String(this.entriesMax))
    this.table.update(entries.map(([id, at, took, words, client]) => ({
      id, at, took, words: words.map((/** @type {Uint8Array} */ word) => readable(word, 80)).join(' '), client: readable(client ?? '', 60)
    })))
  }
}
