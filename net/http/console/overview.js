// Shows the overview: the current and recent activity of the cache.

import { element, write } from './elements.js'
import { bytes, bytesPerSecond, count, microseconds, perSecond, percent } from './forms.js'
import { hitRatio, rate } from './info.js'
import { Tracks, last } from './tracks.js'

/** @typedef {import('./info.js').Info} Info */

/** A field of INFO as it is. @param {string} name */
const field = name => (/** @type {Info} */ now) => now.number(name)
/** How fast a counter of INFO grows. @param {string} name */
const growth = name => (/** @type {Info} */ now, /** @type {Info | null} */ before) => rate(now, before, name)

/** @type {import('./tracks.js').Track[]} */
const TRACKS = [
  {
    title: 'Commands',
    form: perSecond,
    lines: [{ series: 'commands_per_second', name: 'all' }, { series: 'errors_per_second', name: 'errors' }],
    readings: [
      { field: 'instantaneous_ops_per_sec', of: field('instantaneous_ops_per_sec') },
      { field: 'total_commands_processed', name: 'total', form: count, of: field('total_commands_processed') },
      { field: 'total_error_replies', name: 'errors', singular: 'error', form: count, of: field('total_error_replies') }
    ]
  },
  {
    title: 'Latency',
    form: microseconds,
    isLogarithmic: true,
    lines: [
      { series: 'latency_p50_us', name: 'p50' },
      { series: 'latency_p95_us', name: 'p95' },
      { series: 'latency_p99_us', name: 'p99' }
    ],
    readings: [
      { field: 'latency_p99_us', name: 'p99', of: last('latency_p99_us') },
      { field: 'latency_p95_us', name: 'p95', of: last('latency_p95_us') },
      { field: 'latency_p50_us', name: 'p50', of: last('latency_p50_us') }
    ]
  },
  {
    title: 'Hit ratio',
    form: percent,
    isRatio: true,
    lines: [{ series: 'hit_ratio', name: '' }],
    readings: [
      { field: 'hit_ratio', of: last('hit_ratio') },
      { field: 'keyspace_hits', name: 'hits', singular: 'hit', form: count, of: field('keyspace_hits') },
      { field: 'keyspace_misses', name: 'misses', singular: 'miss', form: count, of: field('keyspace_misses') }
    ]
  },
  {
    title: 'Memory',
    form: bytes,
    lines: [{ series: 'used_memory_rss', name: '' }],
    limit: field('maxmemory'),
    readings: [
      { field: 'used_memory_rss', of: field('used_memory_rss') },
      { field: 'maxmemory', name: 'limit', form: value => value > 0 ? bytes(value) : 'no limit', of: field('maxmemory') },
      { field: 'used_memory', name: 'allocated', of: field('used_memory') }
    ]
  },
  {
    title: 'Evicted, expired',
    form: perSecond,
    lines: [{ series: 'evicted_per_second', name: 'evicted' }, { series: 'expired_per_second', name: 'expired' }],
    readings: [
      { field: 'evicted_per_second', of: growth('evicted_keys') },
      { field: 'evicted_keys', name: 'evicted', form: count, of: field('evicted_keys') },
      { field: 'expired_keys', name: 'expired', form: count, of: field('expired_keys') }
    ]
  },
  {
    title: 'Clients',
    form: count,
    lines: [{ series: 'connected_clients', name: '' }],
    readings: [
      { field: 'connected_clients', of: field('connected_clients') },
      { field: 'blocked_clients', name: 'blocked', of: field('blocked_clients') }
    ]
  },
  {
    title: 'Network',
    form: bytesPerSecond,
    lines: [{ series: 'output_bytes_per_second', name: 'out' }, { series: 'input_bytes_per_second', name: 'in' }],
    readings: [
      { field: 'output_bytes_per_second', name: 'out', of: growth('total_net_output_bytes') },
      { field: 'input_bytes_per_second', name: 'in', of: growth('total_net_input_bytes') }
    ]
  }
]

/** The state of the cache in one sentence. @param {Info} info @param {Info | null} before */
export function summary (info, before) {
  const [used, limit] = [info.number('used_memory_rss'), info.number('maxmemory')]
  const ratio = hitRatio(info, before)
  const evicted = rate(info, before, 'evicted_keys') ?? 0
  return [
    `${perSecond(info.number('instantaneous_ops_per_sec')).replace('/s', '')} commands per second`,
    ratio === null ? 'no reads' : `${percent(ratio)} hit ratio`,
    limit > 0 ? `${percent(used / limit)} of ${bytes(limit)} in use` : `${bytes(used)} in use`,
    evicted > 0 && `${perSecond(evicted).replace('/s', '')} evictions per second`
  ].filter(Boolean).join(', ') + '.'
}

export class Overview {
  /** `cluster` is the line with the cluster's health. @param {{ cluster: Node, main: { node: Node, update?: (info: Info, before: Info | null) => void }[], aside: { node: Node, update?: (info: Info, before: Info | null) => void }[] }} panels */
  constructor ({ cluster, main, aside }) {
    this.tracks = new Tracks(TRACKS)
    this.sentence = element('p', { class: 'sentence' })
    this.panels = [...main, ...aside]
    this.node = element('div', { class: 'overview' },
      element('div', { class: 'main' }, this.sentence, cluster, this.tracks.node, ...main.map(({ node }) => node)),
      element('div', { class: 'aside' }, ...aside.map(({ node }) => node)))
  }

  /** @param {Info} info @param {Info | null} before @param {import('./history.js').Past} past */
  update (info, before, past) {
    write(this.sentence, summary(info, before))
    this.tracks.update(info, before, past)
    for (const panel of this.panels) panel.update?.(info, before)
  }
}
