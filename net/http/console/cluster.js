// Shows the cluster: its health, its nodes, the hottest shards, and the primary of each shard.

import { toLenientText } from './bytes.js'
import { element, shape, write } from './elements.js'
import { bytes, count, percent, perSecond } from './forms.js'
import { Panel } from './panel.js'
import { denial, document as ask, run } from './server.js'
import { Table } from './table.js'

const REST = 4000
const SLOTS = 16384
const SLOTS_OF_SHARD = 16
const SHARDS = SLOTS / SLOTS_OF_SHARD
const NODES_MAX = 100
const HOT_SHARDS_MAX = 5
/** The number of distinct colours. Further nodes reuse them. */
const COLOURS = 8
const CELL = 10

/** @typedef {{ resident: number, maxmemory: number, 'primary-keys': number, 'replica-keys': number }} Memory */
/** @typedef {{ requests: number, 'cpu-usec': number }} Load */
/** @typedef {{ shard: number, slots: [number, number], primary: string | null, load: Load }} HotShard */
/** @typedef {{ failing: string[], 'undelivered-writes': number, 'undelivered-by-class': Record<string, number>, 'refused-writes': number }} Origins */
/** @typedef {{ name: string, nodes: string[], 'since-unix-ms': number, value: number, threshold: number, summary: string, degrades: boolean }} ClusterAlert */
/** @typedef {{ node: string, address: string, zone?: string | null, standing: string, lives: boolean | null, loading?: boolean, 'lag-ms'?: number | null, 'slow-ms'?: number | null, votes: boolean, lanes: number, weight: number, leads: number, copies: number, takes: number, gives: number, keeps: number, alone: number, memory?: Memory | null, load?: Load | null, origins: Origins }} NodeStatus */
/** @typedef {{ cluster: string | null, leader: string | null, nodes: NodeStatus[], shards: { total: number, led: number, whole: number, moving: number, down?: number }, troubles: string[], health?: string | null, layout?: string | null, copies?: number | null, 'survives-zone-loss'?: boolean | null, 'zone-risks'?: string[], capacity?: { bytes: number, 'limited-by': string } | null, 'hot-shards'?: HotShard[], 'balance-load'?: boolean, 'shards-shifted'?: number, alerts?: ClusterAlert[] }} Status */
/** @typedef {NodeStatus & { number: number, behind: string, isRaftLeader: boolean }} Row */

/** @param {NodeStatus} node */
function state ({ standing, lives, loading }) {
  if (standing === 'removed') return 'removed'
  if (lives === false) return 'down'
  if (lives === null) return 'unknown'
  if (loading) return 'loading'
  return standing === 'drains' ? 'draining' : 'up'
}

/**
 * The cluster's health in one sentence.
 * @param {Status} status
 */
export function sentence ({ cluster, leader, nodes, shards, troubles, health, alerts = [] }) {
  if (!cluster) return `No cluster yet: ${troubles[0] ?? 'its nodes are still looking for each other'}.`
  const { total, led, whole, moving } = shards
  const down = Math.max(total - led, shards.down ?? 0)
  const counts = [
    nodes.some(node => node.lives === null && state(node) !== 'removed') && (nodes.some(node => node.lives !== null) ? 'the state of some nodes is not known yet' : 'the Raft leader did not answer'),
    ...nodes.map(node => state(node) === 'down' && (node.standing === 'serves' || node.votes) && `${node.address} is down`),
    ...nodes.map(({ address, 'slow-ms': slow }) => slow && `${address} is slow`),
    ...nodes.map(({ address, loading }) => loading && `${address} is loading its journal`),
    down > 0 && `${count(down)} have no running primary`,
    whole < total && `${count(total - whole)} are under-replicated`,
    moving > 0 && `${count(moving)} are syncing or moving`,
    ...nodes.map(({ address, 'lag-ms': lag }) => lag && lag > 1000 && `a replica is ${count(lag)} ms behind ${address}`)
  ].filter(Boolean)
  // Only the Raft leader knows which nodes run, so without one the counts would be guesses.
  const parts = leader ? counts : ['this node reaches no Raft leader']
  const there = nodes.filter(node => state(node) !== 'removed')
  const verdict = health ? `${health}: ` : ''
  const firing = alerts.filter(({ degrades }) => degrades).map(({ name }) => ` The alert ${name} is firing.`)
  return `${verdict}${there.length} nodes, ${count(total)} shards: ${parts.join(', ') || 'all are fully replicated'}.${firing.join('')}`
}

/** The keys on a node, as primary and as replica. @param {NodeStatus} node */
function keys ({ memory }) {
  return memory ? memory['primary-keys'] + memory['replica-keys'] : 0
}

/** A node's resident memory and its limit. @param {NodeStatus} node */
function memoryOf ({ memory }) {
  if (!memory) return ''
  return bytes(memory.resident) + (memory.maxmemory > 0 ? ` of ${bytes(memory.maxmemory)}` : '')
}

/** A warning about a node that has the last replica of some shards. @param {NodeStatus} node */
function lastReplicas ({ address, alone, lives }) {
  return lives === false
    ? `${address} is down, and ${count(alone)} of its shards have no replica on a running node.`
    : `${address} has the only replica of ${count(alone)} shards: stopping it now loses them.`
}

/** The number of copies, and whether the cluster would survive the loss of a zone. @param {Status} status */
function redundancy ({ copies, 'survives-zone-loss': survives }) {
  return [
    copies && `The setting copies is ${copies}.`,
    survives === true && 'The cluster would survive the loss of any one zone.',
    survives === false && 'The cluster would not survive the loss of a zone.'
  ].filter(Boolean).join(' ')
}

/** The node id of each shard's primary, or null if it has none. @param {any[]} ranges of CLUSTER SLOTS */
function primaries (ranges) {
  /** @type {(string | null)[]} */
  const found = Array(SHARDS).fill(null)
  for (const [first, last, endpoint] of ranges) {
    // A lane's id begins with its node's.
    found.fill(toLenientText(endpoint[2]).slice(0, 16), first / SLOTS_OF_SHARD, (last + 1) / SLOTS_OF_SHARD)
  }
  return found
}

export class Cluster {
  constructor () {
    /** @param {string} title @param {(row: Row) => number} of @param {boolean} [isMinor] */
    const number = (title, of, isMinor) => ({ title, isMinor, isNumber: true, order: of, show: (/** @type {Row} */ row) => count(of(row)) })
    this.sentence = element('p', { class: 'sentence' })
    this.layout = element('p', { class: 'hint' })
    this.redundancy = element('p', { class: 'hint' })
    this.capacity = element('p', { class: 'hint' })
    this.warnings = element('ul', { class: 'warnings' })
    this.table = new Table('Nodes', [
      { title: 'Node', show: (/** @type {Row} */ row) => element('span', { class: `owner owner${row.number}` }, row.address), order: row => row.address },
      { title: 'State', show: row => element('span', { class: `state ${state(row)}` }, state(row)), order: state },
      number('Primaries', row => row.leads),
      { title: 'Replicas', isNumber: true, order: row => row.copies, show: row => count(row.copies) + (row.takes > 0 ? ` +${row.takes}` : '') + (row.gives > 0 ? ` −${row.gives}` : '') },
      { title: 'Keys', isNumber: true, order: keys, show: row => row.memory ? count(keys(row)) : '' },
      { title: 'Memory', isNumber: true, order: row => row.memory?.resident ?? 0, show: memoryOf },
      { title: 'Lag', isNumber: true, show: row => row.behind },
      { title: 'Requests', isNumber: true, order: row => row.load?.requests ?? 0, show: row => row.load ? perSecond(row.load.requests) : '' },
      { title: 'Raft', isMinor: true, show: row => row.isRaftLeader ? 'leader' : row.votes ? 'voter' : 'learner' },
      { title: 'Weight', isMinor: true, isNumber: true, order: row => row.weight, show: row => row.weight >= 1 << 20 ? bytes(row.weight) : count(row.weight) },
      number('Lanes', row => row.lanes, true),
      { title: 'Zone', isMinor: true, show: row => row.zone ?? '', order: row => row.zone ?? '' }
    ], { rowsMax: NODES_MAX, empty: 'No nodes are known yet.' })
    this.hotShards = new Table('Hottest shards', [
      { title: 'Shard', show: (/** @type {HotShard} */ { shard }) => String(shard) },
      { title: 'Slots', show: ({ slots }) => slots.join(' to ') },
      { title: 'Primary', show: ({ primary }) => primary ?? '' },
      { title: 'Requests', isNumber: true, show: ({ load }) => perSecond(load.requests) },
      { title: 'CPU', isNumber: true, show: ({ load }) => percent(load['cpu-usec'] / 1e6) }
    ], { rowsMax: HOT_SHARDS_MAX, empty: 'The Raft leader knows of no recent requests.' })
    this.balance = element('p', { class: 'hint' })
    this.map = shape('svg', { class: 'shards', role: 'img' })
    this.here = element('p', { class: 'hint' }, 'Each cell is a shard of 16 slots, in the colour of its primary\'s node.')
    this.map.addEventListener('pointermove', event => this.point(event))
    const nodes = new Panel('Nodes', { hint: 'Lag: changes on this server that the replicas on another node still lack' }, this.table.node, this.layout, this.redundancy, this.capacity)
    const hot = new Panel('Hottest shards', { hint: 'CPU: the time of its commands, as a share of one core' }, this.hotShards.node, this.balance)
    const shards = new Panel('Primaries of the shards', {}, this.map, this.here)
    this.parts = element('div', { hidden: true }, this.warnings, nodes.node, hot.node, shards.node)
    this.node = element('div', { class: 'view' }, this.sentence, this.parts)
    /** The summary line in the overview. */
    this.line = element('p', { class: 'cluster', hidden: true })
    /** @type {(string | null)[]} */
    this.primaries = []
    /** @type {Row[]} */
    this.rows = []
    /** The latest status, which other views show parts of. @type {Status | null} */
    this.status = null
    this.askedAt = -REST
  }

  /** @param {import('./info.js').Info} info */
  async update (info) {
    if (performance.now() - this.askedAt < REST) return
    this.askedAt = performance.now()
    // A node that is cut off from its cluster gives no map, and the status says why.
    const slots = run('CLUSTER', 'SLOTS').catch(error => denial(error) || error.message.includes('CLUSTERDOWN') ? [] : Promise.reject(error))
    const [status, ranges] = await Promise.all([/** @type {Promise<Status | null>} */ (ask('api/v1/cluster')), slots])
    this.status = status
    this.parts.hidden = !status
    if (!status) return write(this.sentence, 'This server is not part of a cluster. Start it with --join to make it one of the nodes.')
    const replicas = info.rows('replication', 'slave').filter(({ ip }) => ip)
    const offset = info.number('master_repl_offset')
    this.rows = status.nodes.map((node, index) => {
      const replica = replicas.find(({ ip, port }) => node.address === `${ip.includes(':') ? `[${ip}]` : ip}:${port}`)
      const behind = !replica ? '' : replica.state === 'online' ? count(Math.max(offset - Number(replica.offset), 0)) : replica.state
      return { ...node, behind, number: index % COLOURS, isRaftLeader: node.node === status.leader }
    })
    write(this.sentence, sentence(status))
    write(this.line, sentence(status))
    this.line.hidden = false
    const isWhole = status.health ? status.health === 'OK' : status.cluster && status.shards.whole === status.shards.total
    for (const line of [this.line, this.sentence]) line.classList.toggle('bad', !isWhole)
    const alone = this.rows.filter(({ alone, standing }) => alone > 0 && standing !== 'removed' && status.nodes.length > 1)
      .filter(({ lives }) => status.copies !== 1 || !lives)
      .map(lastReplicas)
    const { capacity, layout } = status
    write(this.layout, layout ? `The layout is ${layout}.` : '')
    write(this.redundancy, redundancy(status))
    write(this.capacity, capacity ? `The cluster holds up to ${bytes(capacity.bytes)} of data; ${capacity['limited-by']} limits it.` : '')
    this.warnings.replaceChildren(...[...alone, ...status['zone-risks'] ?? [], ...status.troubles].map(text => element('li', {}, text)))
    this.table.update(this.rows)
    this.hotShards.update(status['hot-shards'] ?? [])
    write(this.balance, status['balance-load'] && layout === 'spread' ? `The setting balance-load is on, and has given ${count(status['shards-shifted'] ?? 0)} of the shards another primary.` : '')
    this.primaries = primaries(ranges)
    this.draw()
  }

  draw () {
    const across = this.map.clientWidth < 500 && this.map.clientWidth > 0 ? 32 : 64
    this.across = across
    /** @param {(primary: string | null) => boolean} isIts */
    const cells = isIts => this.primaries.map((primary, shard) => isIts(primary)
      ? `M${(shard % across) * CELL} ${Math.floor(shard / across) * CELL}h${CELL - 1}v${CELL - 1}h${1 - CELL}z`
      : '').join('')
    this.map.setAttribute('viewBox', `0 0 ${across * CELL} ${SHARDS / across * CELL}`)
    this.map.setAttribute('aria-label', this.rows.map(({ address, leads }) => `${address} is the primary of ${leads} shards`).join(', '))
    this.map.replaceChildren(
      ...this.rows.map(({ node, number }) => shape('path', { class: `owner${number}`, d: cells(primary => primary === node) })),
      shape('path', { class: 'no-primary', d: cells(primary => primary === null) }))
  }

  /** @param {PointerEvent} event */
  point (event) {
    const { left, top, width } = this.map.getBoundingClientRect()
    const [across, size] = [this.across ?? 64, width / (this.across ?? 64)]
    const shard = Math.floor((event.clientY - top) / size) * across + Math.floor((event.clientX - left) / size)
    const primary = this.primaries[shard]
    if (primary === undefined) return
    const name = this.rows.find(({ node }) => node === primary)?.address
    write(this.here, `Slots ${shard * SLOTS_OF_SHARD} to ${(shard + 1) * SLOTS_OF_SHARD - 1} have ${name ? `their primary on ${name}` : 'no primary'}.`)
  }
}
