// Shows what the cache holds in all databases: the key patterns and the largest keys, as PATTERNS estimates them.

import { pairs, plain } from './answers.js'
import { readableName, toText } from './bytes.js'
import { element } from './elements.js'
import { bytes, count, percent } from './forms.js'
import { Panel } from './panel.js'
import { denial, run } from './server.js'
import { Table } from './table.js'

const PATTERNS_MAX = 15
const KEYS_MAX = 10
/** The server cuts the names of keys at this length. */
const NAME_BYTES_MAX = 1024
/** While there is nothing to show, the server is asked again after this many milliseconds. */
const RETRY_INTERVAL = 10_000

/** @typedef {Record<string, any>} Row */
/** @typedef {import('./table.js').Column<Row>} Column */

/** A map whose strings stay bytes. @param {any[]} flat @returns {Row} */
const fields = flat => Object.fromEntries(pairs(flat).map(([name, value]) => [plain(name), value]))

/** @param {Uint8Array} name */
const code = name => element('code', { title: readableName(name, 300) }, readableName(name, 120))

/**
 * A sortable column, in which NaN stands for a share of nothing.
 * @param {string} title
 * @param {(row: Row) => number} of
 * @param {(value: number) => string} form
 * @returns {Column}
 */
const figure = (title, of, form) => ({
  title,
  isNumber: true,
  show: row => Number.isNaN(of(row)) ? '–' : form(of(row)),
  order: row => Number.isNaN(of(row)) ? -1 : of(row)
})

/** @type {Column[]} */
const PATTERN_COLUMNS = [
  { title: 'Pattern', show: row => code(row.pattern) },
  figure('DB', row => row.database, String),
  figure('Memory', row => row.bytes, bytes),
  figure('Keys', row => row.keys, count),
  { ...figure('Reads', row => row.hits + row.misses, count), isMinor: true },
  figure('Hit ratio', row => row.hits / (row.hits + row.misses), percent),
  figure('Evicted', row => row.evictions, count),
  figure('No expiry', row => row['keys-without-expiry'] / row.keys, percent)
]

/** @type {Column[]} */
const KEY_COLUMNS = [
  { title: 'Key', show: row => code(row.key) },
  { title: 'DB', show: row => String(row.database), isNumber: true },
  { title: 'Type', show: row => plain(row.type) },
  { title: 'Memory', show: row => bytes(row.bytes), isNumber: true }
]

/** Text for the search field, with `?` for the bytes that it cannot hold. @param {Uint8Array} name */
function searchable (name) {
  const text = toText(name) ?? Array.from(name, byte => byte < 0x80 ? String.fromCharCode(byte) : '?').join('')
  return text.replace(/[\r\n]/g, '?')
}

export class Patterns {
  /** @param {{ find: (database: number, pattern: string) => void, open: (database: number, key: Uint8Array) => void }} keys */
  constructor ({ find, open }) {
    this.patterns = new Table('Key patterns', PATTERN_COLUMNS, {
      rowsMax: PATTERNS_MAX,
      empty: 'No keys were found in any database.',
      sortedBy: 2,
      open: ({ database, pattern }) => find(database, searchable(pattern))
    })
    this.keys = new Table('Largest keys', KEY_COLUMNS, {
      rowsMax: KEYS_MAX,
      empty: '',
      open: ({ database, key }) => key.length < NAME_BYTES_MAX ? open(database, key) : find(database, `${searchable(key).replace(/[*[\\]/g, '\\$&')}*`)
    })
    const hint = 'These are estimates for all databases. Reads and evictions count since the start or CONFIG RESETSTAT.'
    this.panel = new Panel('Key patterns', { id: 'patterns', hint, action: 'Refresh', run: () => this.look() }, this.patterns.node)
    this.panel.content.hidden = true
    this.node = this.panel.node
    this.largest = new Panel('Largest keys', { id: 'largest' }, this.keys.node)
    this.largest.node.hidden = true
    this.dueAt = 0
  }

  async update () {
    if (Date.now() >= this.dueAt) await this.panel.during(() => this.look())
  }

  async look () {
    this.dueAt = Date.now() + RETRY_INTERVAL
    try {
      const reply = fields(await run('PATTERNS'))
      this.patterns.update(reply.patterns.map(fields))
      this.keys.update(reply['largest-keys'].map(fields))
      this.panel.say('')
      this.panel.content.hidden = false
      this.largest.node.hidden = this.keys.rows.length === 0
      if (this.patterns.rows.length > 0) this.dueAt = Infinity
    } catch (error) {
      if (!denial(error)) throw error
      this.dueAt = Infinity
      this.panel.say(`Key patterns and the largest keys need the right to read all keys. ${denial(error)}`)
    }
  }
}
