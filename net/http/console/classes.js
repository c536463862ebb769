// Shows the classes with their hit ratios, the health of their origins, and the form that invalidates keys.

import { readable } from './bytes.js'
import { element } from './elements.js'
import { bytes, count, factor, percent } from './forms.js'
import { Invalidate } from './invalidate.js'
import { Panel } from './panel.js'
import { Failure, document } from './server.js'
import { Table } from './table.js'

/** A server has at most this many classes, and as many origins. */
const ROWS_MAX = 64

/** @typedef {{ name: string, policy: Record<string, string>, stats: Record<string, number> }} Class */
/** @typedef {{ name: string, healthy: boolean, calls: number, failures: number, refusals: number, queued: number, last_error: string | null }} Origin */

/**
 * @template R
 * @param {string} title
 * @param {(row: R) => number} order a negative number is shown as unknown
 * @returns {import('./table.js').Column<R>}
 */
const number = (title, order, isMinor = true, form = count) =>
  ({ title, order, isMinor, isNumber: true, show: row => order(row) < 0 ? '–' : form(order(row)) })

/** @param {Class} row */
const hitRatio = ({ stats }) => stats.hits + stats.misses > 0 ? stats.hits / (stats.hits + stats.misses) : -1

/** @param {Class} row */
const policy = row => readable(Object.entries(row.policy).map(pair => pair.join(' ')).join(', '), 300)

/** @param {Origin} origin */
function health ({ healthy, calls }) {
  if (!healthy) return element('span', { class: 'fault' }, 'failing')
  return calls > 0 ? 'healthy' : 'not called yet'
}

/** @type {import('./table.js').Column<Class>[]} */
const CLASS_COLUMNS = [
  { title: 'Class', show: ({ name }) => element('code', {}, name), order: ({ name }) => name },
  number('Hit ratio', hitRatio, false, percent),
  number('Keys', ({ stats }) => stats.keys, false),
  number('Memory', ({ stats }) => stats.bytes, false, bytes),
  number('Compression', ({ stats }) => stats.stored_bytes > 0 ? stats.plain_bytes / stats.stored_bytes : -1, true, factor),
  number('Stale hits', ({ stats }) => stats.stale_hits),
  number('Evictions', ({ stats }) => stats.evictions),
  number('Leases', ({ stats }) => stats.leases),
  number('Loads', ({ stats }) => stats.loads),
  number('Undelivered', ({ stats }) => stats.undelivered),
  { title: 'Policy', show: policy, isMinor: true }
]

/** @type {import('./table.js').Column<Origin>[]} */
const ORIGIN_COLUMNS = [
  { title: 'Origin', show: ({ name }) => element('code', {}, name), order: ({ name }) => name },
  { title: 'Health', show: health },
  number('Calls', ({ calls }) => calls),
  number('Failures', ({ failures }) => failures, false),
  number('Refusals', ({ refusals }) => refusals),
  number('Queued', ({ queued }) => queued),
  { title: 'Last error', show: origin => readable(origin.last_error ?? '', 300) }
]

export class Classes {
  constructor () {
    this.classes = new Table('Classes', CLASS_COLUMNS, { rowsMax: ROWS_MAX, sortedBy: 0, empty: 'There is no class. Define one with CLASS SET or in the settings file.' })
    this.origins = new Table('Origins', ORIGIN_COLUMNS, { rowsMax: ROWS_MAX, sortedBy: 0, empty: 'The settings file has no origin.' })
    this.node = element('div', {},
      new Panel('Classes', { hint: 'The numbers are totals for this node' }, this.classes.node).node,
      new Panel('Origins', { hint: 'An origin is failing if the latest call from this node failed' }, this.origins.node).node,
      new Invalidate().node)
  }

  async update () {
    await Promise.all([fill(this.classes, 'api/v1/classes'), fill(this.origins, 'api/v1/origins')])
  }
}

/** @param {Table<any>} table @param {string} path */
async function fill (table, path) {
  try {
    table.update(await document(path) ?? [])
  } catch (error) {
    // A cluster refuses these requests during an upgrade, which does not mean that the server is down.
    if (!(error instanceof Failure && error.why === 'refused')) throw error
    table.update([], error.message)
  }
}
