// Reads and shows as much of a key's value as fits on a page. It changes nothing.

import { pairs, plain, toObject } from './answers.js'
import { readable, toLenientText, toText } from './bytes.js'
import { element } from './elements.js'
import { bytes, clock, count, exact } from './forms.js'
import { Refusal } from './server.js'
import { Table } from './table.js'

const ELEMENTS_MAX = 100
const STRING_BYTES_MAX = 64 << 10
/** Fewer elements are shown if they would exceed this size in total. */
const SHOWN_BYTES_MAX = 4 << 20
const CELL_CHARACTERS_MAX = 500

/** @typedef {import('./database.js').Database} Database */
/** @typedef {{ type: string, length: number, size: number }} About */
/** @typedef {{ node: Node, note?: string, text?: string }} Shown `text`: the whole of it, if it can be edited */

/** @param {any} value */
const code = value => element('code', {}, typeof value === 'number' ? String(value) : readable(value ?? '', CELL_CHARACTERS_MAX))

/** How many elements to show. @param {About} about */
function elementsMax ({ length, size }) {
  return Math.max(1, Math.min(ELEMENTS_MAX, Math.floor(SHOWN_BYTES_MAX / (size / Math.max(length, 1)))))
}

/** @param {number} shown @param {About} about @param {string} what */
const part = (shown, { length }, what) => shown < length ? `${count(shown)} of ${exact(length)} ${what}.` : ''

/**
 * @param {string} name
 * @param {string[]} titles
 * @param {any[][]} rows
 * @param {string} note
 */
function table (name, titles, rows, note) {
  const columns = titles.map((title, index) => ({
    title,
    isNumber: ['Score', 'Position'].includes(title),
    show: (/** @type {any[]} */ row) => row[index] instanceof Node ? row[index] : code(row[index])
  }))
  const made = new Table(name, columns, { rowsMax: ELEMENTS_MAX, empty: 'The value is now empty.' })
  made.update(rows, note)
  return made.node
}

/** @param {Database} database @param {Uint8Array} key @param {About} about @returns {Promise<Shown>} */
async function string (database, key, { length }) {
  let value = await database.run('GETRANGE', key, '0', String(STRING_BYTES_MAX - 1))
  const isWhole = value.length === length
  // The end may have gone through a character: its first bytes are not shown.
  const less = isWhole ? 0 : [0, 1, 2, 3].find(less => toText(value.subarray(0, value.length - less)) !== null)
  value = value.subarray(0, value.length - (less ?? 0))
  const text = toText(value)
  const note = isWhole ? '' : `The first ${bytes(value.length)} of ${bytes(length)}.`
  // A textarea would lose carriage returns, so such a value is not editable.
  const kept = isWhole && text !== null && !text.includes('\r') ? text : undefined
  if (text !== null && isWhole && /^\s*[[{]/.test(text)) {
    try {
      const pretty = JSON.stringify(JSON.parse(text), null, 2)
      return { node: element('pre', { tabindex: 0 }, readable(pretty, STRING_BYTES_MAX * 2, true)), note: 'Formatted as JSON.', text: kept }
    } catch {
      // It only looked like JSON.
    }
  }
  return { node: element('pre', { tabindex: 0 }, readable(value, STRING_BYTES_MAX, true)), note, text: kept }
}

/** @param {Database} database @param {Uint8Array} key @param {About} about @returns {Promise<Shown>} */
async function hash (database, key, about) {
  const [, flat] = await database.run('HSCAN', key, '0', 'COUNT', String(elementsMax(about)))
  const rows = pairs(flat).slice(0, ELEMENTS_MAX)
  const [ttls] = rows.length > 0 ? await database.ask([['HTTL', key, 'FIELDS', String(rows.length), ...rows.map(([field]) => field)]]) : [[]]
  const expires = Array.isArray(ttls) && ttls.some(ttl => ttl >= 0)
  const titles = ['Field', 'Value', ...expires ? ['Expires'] : []]
  const all = rows.map((row, index) => expires ? [...row, ttls[index] >= 0 ? `in ${ttls[index]} s` : 'never'] : row)
  return { node: table('Fields', titles, all, part(rows.length, about, 'fields')) }
}

/** @param {Database} database @param {Uint8Array} key @param {About} about @returns {Promise<Shown>} */
async function list (database, key, about) {
  const found = await database.run('LRANGE', key, '0', String(elementsMax(about) - 1))
  const rows = found.map((/** @type {any} */ value, /** @type {number} */ index) => [index, value])
  return { node: table('Elements', ['Position', 'Element'], rows, part(rows.length, about, 'elements, from the head')) }
}

/** @param {Database} database @param {Uint8Array} key @param {About} about @returns {Promise<Shown>} */
async function set (database, key, about) {
  const [, found] = await database.run('SSCAN', key, '0', 'COUNT', String(elementsMax(about)))
  const rows = found.slice(0, ELEMENTS_MAX).map((/** @type {any} */ member) => [member])
  return { node: table('Members', ['Member'], rows, part(rows.length, about, 'members')) }
}

/** @param {Database} database @param {Uint8Array} key @param {About} about @returns {Promise<Shown>} */
async function sortedSet (database, key, about) {
  const flat = await database.run('ZRANGE', key, '0', String(elementsMax(about) - 1), 'REV', 'WITHSCORES')
  const rows = pairs(flat).map(([member, score]) => [plain(score), member])
  return { node: table('Members', ['Score', 'Member'], rows, part(rows.length, about, 'members, from the highest score')) }
}

/** @param {Database} database @param {Uint8Array} key @param {About} about @returns {Promise<Shown>} */
async function stream (database, key, about) {
  const [entries, groups] = await database.ask([['XREVRANGE', key, '+', '-', 'COUNT', String(elementsMax(about))], ['XINFO', 'GROUPS', key]])
  const rows = entries.map((/** @type {any[]} */ [id, fields]) => {
    const text = toLenientText(id)
    const list = element('dl', { class: 'fields' }, ...pairs(fields).slice(0, ELEMENTS_MAX).flatMap(([name, value]) => [element('dt', {}, code(name)), element('dd', {}, code(value))]))
    return [element('span', { title: new Date(Number.parseInt(text, 10)).toString() }, element('code', {}, text), ' ', element('small', {}, clock(Number.parseInt(text, 10)))), list]
  })
  const node = element('div', {}, table('Entries', ['Entry', 'Fields'], rows, part(rows.length, about, 'entries, newest first')))
  if (Array.isArray(groups) && groups.length > 0) {
    const known = groups.slice(0, ELEMENTS_MAX).map(toObject)
    node.append(table('Groups', ['Group', 'Consumers', 'Pending', 'Lag'], known.map(group => [group.name, group.consumers, group.pending, group.lag]), ''))
  }
  return { node }
}

/** The length command and the view of each type. @type {Record<string, { length: string, show: (database: Database, key: Uint8Array, about: About) => Promise<Shown>, units: string[] }>} */
const TYPES = {
  string: { length: 'STRLEN', show: string, units: ['byte', 'bytes'] },
  hash: { length: 'HLEN', show: hash, units: ['field', 'fields'] },
  list: { length: 'LLEN', show: list, units: ['element', 'elements'] },
  set: { length: 'SCARD', show: set, units: ['member', 'members'] },
  zset: { length: 'ZCARD', show: sortedSet, units: ['member', 'members'] },
  stream: { length: 'XLEN', show: stream, units: ['entry', 'entries'] }
}

/**
 * The details of a key, or null if it does not exist.
 * @param {Database} database
 * @param {Uint8Array} key
 */
export async function look (database, key) {
  const [type, ttl, size, encoding, meta] = await database.ask([['TYPE', key], ['PTTL', key], ['MEMORY', 'USAGE', key], ['OBJECT', 'ENCODING', key], ['META', key]])
  for (const answer of [type, ttl]) if (answer instanceof Refusal) throw answer
  const name = toLenientText(type)
  if (name === 'none' || ttl === -2) return null
  const known = TYPES[name]
  const length = known ? await database.run(known.length, key) : 0
  const about = { type: name, length, size: Number(size) || 0 }
  const shown = known ? await known.show(database, key, about) : { node: element('p', {}, `There is no view for the type ${name}.`) }
  /** @type {Uint8Array[]} */
  const tags = toObject(meta).tags ?? []
  return { ...about, ...shown, ttl, tags, unit: known?.units[length === 1 ? 0 : 1] ?? '', encoding: encoding instanceof Uint8Array ? toLenientText(encoding) : '' }
}
