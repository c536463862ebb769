// Shows what the resident memory is used for, and the panels for cold values and compression on a server that has them.

import { element, reading } from './elements.js'
import { bytes, count, factor, microseconds } from './forms.js'
import { Panel } from './panel.js'

/** @typedef {import('./info.js').Info} Info */
/** A title, a field of INFO and its format. @typedef {[string, string, (value: number) => string]} Fact */
/** @typedef {{ isShown: (info: Info) => boolean, facts: Fact[] }} Group */

/** @type {Fact[]} */
const CONSUMERS = Object.entries({
  keys: 'Keys and values',
  tables: 'Tables',
  free_cells: 'Free space in pages',
  clients: 'Clients',
  http: 'HTTP bodies',
  messages: 'Messages between lanes',
  links: 'Links',
  relays: 'Relays',
  backlogs: 'Backlogs',
  full_syncs: 'Full syncs',
  outboxes: 'Outboxes',
  regions: 'Regions',
  cold_buffers: 'Cold buffers',
  saves: 'Saves and journal',
  compression: 'Compression',
  scripts: 'Scripts',
  other: 'Other allocations',
  allocator: 'Allocator',
  program: 'Program'
}).map(([name, title]) => [title, `resident_${name}`, bytes])

/** @type {Group[]} */
const COLD = [{
  isShown: info => !['', 'off'].includes(info.text('cold_status')),
  facts: [
    ['Hits in memory', 'memory_hits', count],
    ['Hits on disk', 'cold_hits', count],
    ['Read latency, p50', 'cold_fetch_p50_us', microseconds],
    ['Read latency, p99', 'cold_fetch_p99_us', microseconds],
    ['Cold keys', 'cold_keys', count],
    ['Their values', 'cold_bytes', bytes],
    ['File in use', 'cold_file_used_bytes', bytes],
    ['File size', 'cold_file_bytes', bytes],
    ['Evicted for space', 'cold_evicted_for_space', count],
    ['Evicted, not spilled', 'cold_evicted_unspilled', count],
    ['Evicted, unreadable', 'cold_evicted_unreadable', count],
    ['Checksum failures', 'cold_checksum_failures', count]
  ]
}]

/** @type {Fact[]} */
const LINKS = [['Links to nodes', 'node_link_compression_ratio', factor], ['Links to regions', 'region_link_compression_ratio', factor]]

/** @type {Group[]} */
const COMPRESSION = [
  {
    isShown: info => info.number('compressed_keys') > 0,
    facts: [
      ['Values', 'compression_ratio', factor],
      ['Uncompressed', 'compressed_plain_bytes', bytes],
      ['Stored', 'compressed_stored_bytes', bytes],
      ['Keys', 'compressed_keys', count]
    ]
  },
  { isShown: info => LINKS.some(([, field]) => info.number(field) > 1), facts: LINKS }
]

/** A panel of numbers from INFO. */
class Facts extends Panel {
  /** @param {string} title @param {{ id: string, hint: string }} options @param {Group[]} groups */
  constructor (title, options, groups) {
    super(title, options)
    this.node.hidden = true
    this.groups = groups.map(({ isShown, facts }) => {
      const readings = facts.map(([name, field, form]) => ({ name, field, ...reading(field, form) }))
      const items = readings.map(({ name, node }) => element('div', {}, element('dt', {}, name), element('dd', {}, node)))
      return { isShown, readings, list: element('dl', { class: 'facts columns' }, ...items) }
    })
    this.content.append(...this.groups.map(({ list }) => list))
  }

  /** @param {Info} info */
  update (info) {
    for (const { isShown, readings, list } of this.groups) {
      list.hidden = !isShown(info)
      for (const { field, set } of readings) set(info.number(field))
    }
    this.node.hidden = this.groups.every(({ list }) => list.hidden)
  }
}

export class ResidentMemory extends Facts {
  constructor () {
    const hint = 'What the memory of this node is used for; maxmemory limits the sum'
    super('Resident memory', { id: 'resident', hint }, [{ isShown: () => true, facts: CONSUMERS }])
  }
}

export class ColdValues extends Facts {
  constructor () {
    super('Cold values', { id: 'cold', hint: 'Values on the disk of this node; counts and latencies are since its start' }, COLD)
    this.note.className = 'fault'
  }

  /** @param {Info} info */
  update (info) {
    super.update(info)
    if (info.number('cold_disk_problems') > 0) {
      const error = info.text('cold_last_error')
      this.say(`The disk is ${info.text('cold_status')}.${error && ` Latest error: ${error}.`}`)
    } else {
      this.say('')
    }
  }
}

export class Compression extends Facts {
  constructor () {
    super('Compression', { id: 'compression', hint: 'The Classes view has the ratio of each class' }, COMPRESSION)
  }
}
