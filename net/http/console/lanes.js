// Shows how the commands, keys and clients are spread over the lanes.

import { bar } from './chart.js'
import { Panel } from './panel.js'
import { Table } from './table.js'
import { bytes, count, microseconds, percent, perSecond } from './forms.js'

const LANES_MAX = 64

/** @typedef {Record<string, string>} Lane */

/** @param {string} name */
const number = name => (/** @type {Lane} */ lane) => Number(lane[name])

export class Lanes {
  constructor () {
    this.total = 1
    /** @param {string} title @param {string} field @param {(value: number) => string} form @param {boolean} [isMinor] */
    const column = (title, field, form, isMinor) => ({
      title,
      field,
      isMinor,
      isNumber: true,
      order: number(field),
      value: number(field),
      show: (/** @type {Lane} */ lane) => form(Number(lane[field]))
    })
    this.table = new Table('Lanes', [
      { title: 'Lane', show: lane => lane.name, order: lane => Number(lane.name), field: 'name', value: lane => lane.name },
      {
        title: 'Share',
        show: lane => {
          const share = Number(lane.ops_per_sec) / this.total
          return bar(share, `${percent(share)} of all commands`)
        }
      },
      column('Commands', 'ops_per_sec', perSecond),
      column('Longest turn', 'longest_turn_us', microseconds),
      column('Long turns', 'long_turns', count, true),
      column('Keys', 'keys', count, true),
      column('Memory', 'memory', bytes, true),
      column('Clients', 'connections', count, true),
      column('Evicted', 'evictions', count, true),
      column('Forwarded', 'requests_sent', count, true)
    ], { rowsMax: LANES_MAX, empty: 'No lanes', sortedBy: 0 })
    this.table.isReversed = false
    this.panel = new Panel('Lanes', { id: 'lanes', hint: 'Threads that serve clients, each with its own part of the keys' }, this.table.node)
    this.node = this.panel.node
  }

  /** @param {import('./info.js').Info} info */
  update (info) {
    const lanes = info.rows('lanes', 'lane')
    this.total = Math.max(1, lanes.map(number('ops_per_sec')).reduce((sum, rate) => sum + rate, 0))
    this.table.update(lanes)
  }
}
