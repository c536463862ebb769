// Shows the connected clients and their activity.

import { element } from './elements.js'
import { readable } from './bytes.js'
import { bytes, count, span } from './forms.js'
import { Panel } from './panel.js'
import { run } from './server.js'
import { toLenientText } from './bytes.js'
import { Table } from './table.js'

const CLIENTS_MAX = 200
/** With more clients than this, the list is refreshed only by its button. */
const CLIENTS_POLLED_MAX = 1000
const REST = 4000

/** @typedef {Record<string, string>} Client */

/** @param {string} line @returns {Client} */
const parse = line => Object.fromEntries(line.split(' ').map(pair => {
  const equals = pair.indexOf('=')
  return [pair.slice(0, equals), pair.slice(equals + 1)]
}))

export class Clients {
  constructor () {
    /** @param {string} title @param {string} field @param {(value: number) => string} form @param {boolean} [isMinor] */
    const number = (title, field, form, isMinor) => ({
      title,
      field,
      isMinor,
      isNumber: true,
      order: (/** @type {Client} */ client) => Number(client[field]),
      show: (/** @type {Client} */ client) => form(Number(client[field]))
    })
    /** @param {string} title @param {string} field @param {boolean} [isMinor] */
    const text = (title, field, isMinor) => ({
      title,
      field,
      isMinor,
      order: (/** @type {Client} */ client) => client[field] ?? '',
      show: (/** @type {Client} */ client) => readable(client[field] ?? '', 60)
    })
    this.table = new Table('Clients', [
      text('Address', 'addr'),
      text('Name', 'name'),
      text('User', 'user', true),
      { title: 'Last command', field: 'cmd', show: client => element('code', {}, readable((client.cmd ?? '').replace('|', ' '), 60)), order: client => client.cmd ?? '' },
      number('Idle', 'idle', span),
      number('Connected', 'age', span, true),
      number('Commands', 'tot-cmds', count, true),
      number('Received', 'tot-net-in', bytes, true),
      number('Sent', 'tot-net-out', bytes, true),
      number('Pending output', 'omem', bytes),
      text('Library', 'lib-name', true),
      text('Lane', 'lane', true)
    ], { rowsMax: CLIENTS_MAX, empty: 'No client is connected.' })
    this.filter = element('input', { type: 'search', placeholder: 'Filter by any word', 'aria-label': 'Filter clients', input: () => this.show() })
    this.panel = new Panel('Clients', { action: 'Refresh', run: () => this.ask() }, this.filter, this.table.node)
    this.node = this.panel.node
    /** @type {string[]} */
    this.lines = []
    this.askedAt = -REST
  }

  /** @param {import('./info.js').Info} info */
  async update (info) {
    const isFirst = this.askedAt < 0
    const rests = performance.now() - this.askedAt < REST
    if (!isFirst && (rests || info.number('connected_clients') > CLIENTS_POLLED_MAX)) return
    await this.panel.ifPermitted(() => this.ask())
  }

  async ask () {
    this.askedAt = performance.now()
    this.lines = toLenientText(await run('CLIENT', 'LIST')).split('\n').filter(Boolean)
    this.show()
  }

  show () {
    const wanted = this.filter.value.toLowerCase()
    this.table.update(this.lines.filter(line => line.toLowerCase().includes(wanted)).map(parse))
  }
}
