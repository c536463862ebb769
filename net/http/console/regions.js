// Shows the links to other regions, if there are any.

import { readable } from './bytes.js'
import { element } from './elements.js'
import { bytes, count, microseconds } from './forms.js'
import { Panel } from './panel.js'
import { denial, document } from './server.js'
import { Table } from './table.js'

const LINKS_MAX = 7

/** @typedef {{ name: string, state: string, error: string | null, lag_ms: number, conflicts: number, resets: number, bytes_received: number }} Link */

/** @type {import('./table.js').Column<Link>[]} */
const COLUMNS = [
  { title: 'Region', show: ({ name }) => element('code', {}, name) },
  { title: 'State', show: ({ state, error }) => error ? element('span', { class: 'fault' }, state) : state },
  { title: 'Lag', isNumber: true, show: link => microseconds(link.lag_ms * 1000) },
  { title: 'Conflicts', isNumber: true, show: link => count(link.conflicts) },
  { title: 'Resets', isNumber: true, show: link => count(link.resets) },
  { title: 'Received', isNumber: true, isMinor: true, show: link => bytes(link.bytes_received) }
]

export class Regions {
  constructor () {
    this.table = new Table('Links', COLUMNS, { rowsMax: LINKS_MAX, empty: 'There is no link.' })
    this.node = new Panel('Regions', { id: 'regions', hint: 'What this region receives from the others' }, this.table.node).node
    this.node.hidden = true
    this.isAsking = false
  }

  /** @param {import('./info.js').Info} info */
  async update (info) {
    this.node.hidden = !(info.number('region_links') > 0)
    // The answer waits while a shard has no primary.
    if (this.node.hidden || this.isAsking) return
    this.isAsking = true
    try {
      const status = await document('api/v1/regions')
      /** @type {Link[]} */
      const links = Object.entries(status?.links ?? {}).map(([name, link]) => ({ name, ...link }))
      const errors = links.flatMap(({ name, error }) => error ? [`${name}: ${readable(error, 400)}.`] : [])
      this.table.update(links, errors.join(' '))
    } catch (error) {
      this.table.update([], denial(error) || (error instanceof Error ? error.message : String(error)))
    } finally {
      this.isAsking = false
    }
  }
}
