// Shows the classes with their hit ratios, the health of their origins, the writes that those have not taken, and the form
// that invalidates keys.

import { readable } from './bytes.js'
import { element } from './elements.js'
import { bytes, count, factor, percent } from './forms.js'
import { Invalidate } from './invalidate.js'
import { Panel } from './panel.js'
import { RefusedWrites } from './refused.js'
import { Failure, document } from './server.js'
import { Table } from './table.js'

/** A server has at most this many classes, and as many origins. */
const ROWS_MAX = 64
const NODES_MAX = 100

/** @typedef {{ name: string, policy: Record<string, string>, stats: Record<string, number> }} Class */
/** @typedef {{ name: string, healthy: boolean, calls: number, failures: number, refusals: number, queued: number, last_error: string | null, failsOn?: string[] }} Origin */
/** @typedef {import('./cluster.js').NodeStatus} NodeStatus */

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
function health ({ healthy, calls, failsOn = [] }) {
  if (failsOn.length > 0) return element('span', { class: 'fault' }, `failing on ${failsOn.join(', ')}`)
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

/** @type {import('./table.js').Column<NodeStatus>[]} */
const NODE_COLUMNS = [
  { title: 'Node', show: ({ address }) => address, order: ({ address }) => address },
  number('Undelivered', ({ origins, lives }) => lives ? origins['undelivered-writes'] : -1, false),
  number('Refused', ({ origins, lives }) => lives ? origins['refused-writes'] : -1, false)
]

export class Classes {
  /** @param {import('./cluster.js').Cluster} cluster @param {import('./choice.js').DatabaseChoice} choice */
  constructor (cluster, choice) {
    this.cluster = cluster
    this.classes = new Table('Classes', CLASS_COLUMNS, { rowsMax: ROWS_MAX, sortedBy: 0, empty: 'There is no class. Define one with CLASS SET or in the settings file.' })
    this.origins = new Table('Origins', ORIGIN_COLUMNS, { rowsMax: ROWS_MAX, sortedBy: 0, empty: 'The settings file has no origin.' })
    this.nodes = new Table('Writes to origins', NODE_COLUMNS, { rowsMax: NODES_MAX, sortedBy: 0, empty: 'No nodes are known yet.' })
    this.writes = new Panel('Writes to origins', { hint: 'Each node counts the shards of which it is the primary' }, this.nodes.node).node
    this.refused = new RefusedWrites()
    this.writes.hidden = this.refused.node.hidden = true
    this.node = element('div', {},
      new Panel('Classes', { hint: 'Undelivered writes are those of all nodes, and the other numbers are for this node' }, this.classes.node).node,
      new Panel('Origins', { hint: 'An origin is failing if the latest call failed, or if it refuses all loads or all writes' }, this.origins.node).node,
      this.writes,
      this.refused.node,
      new Invalidate(choice).node)
  }

  async update () {
    const nodes = this.cluster.status?.nodes.filter(({ standing }) => standing !== 'removed')
    /** @param {Class} row */
    const ofClass = row => {
      const counts = nodes?.map(({ origins }) => new Map(Object.entries(origins['undelivered-by-class'])).get(row.name) ?? 0)
      return counts ? { ...row, stats: { ...row.stats, undelivered: counts.reduce((sum, count) => sum + count, 0) } } : row
    }
    /** @param {Origin} row */
    const ofOrigin = row => ({ ...row, failsOn: nodes?.filter(({ origins }) => origins.failing.includes(row.name)).map(({ address }) => address) })
    await Promise.all([fill(this.classes, 'api/v1/classes', ofClass), fill(this.origins, 'api/v1/origins', ofOrigin)])
    const hasOrigins = this.origins.rows.length > 0
    this.writes.hidden = !(hasOrigins && nodes)
    this.nodes.update(nodes ?? [])
    this.refused.node.hidden = !hasOrigins
    if (hasOrigins) await this.refused.update()
  }
}

/** @param {Table<any>} table @param {string} path @param {(row: any) => any} complete adds what the other nodes know */
async function fill (table, path, complete) {
  try {
    table.update((await document(path) ?? []).map(complete))
  } catch (error) {
    // A cluster refuses these requests during an upgrade, which does not mean that the server is down.
    if (!(error instanceof Failure && error.why === 'refused')) throw error
    table.update([], error.message)
  }
}
