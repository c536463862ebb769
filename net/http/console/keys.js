// Finds keys by pattern and shows their values by type. A key can be changed only after `Change` is clicked.

import { fromSpelled, readableName, toBytes, toLenientText } from './bytes.js'
import { element, write } from './elements.js'
import { bytes, exact, span } from './forms.js'
import { Panel } from './panel.js'
import { Refusal, denial } from './server.js'
import { Table } from './table.js'
import { look } from './values.js'

/** Keys in the list. */
const KEYS_MAX = 500
const KEYS_OF_PAGE = 100
/** The maximum number of SCAN calls before the user has to ask for more. */
const STEPS_MAX = 20
const COUNT = 1000

const TYPES = ['string', 'hash', 'list', 'set', 'zset', 'stream']

/** @typedef {import('./database.js').Database} Database */
/** @typedef {{ key: Uint8Array, type: string }} Found */

export class Keys {
  /** @param {import('./choice.js').DatabaseChoice} choice */
  constructor (choice) {
    this.database = choice.current
    this.pattern = element('input', { type: 'search', id: 'pattern', placeholder: 'Key or pattern: user:*', 'aria-label': 'Key or pattern', autocomplete: 'off', spellcheck: 'false', autocapitalize: 'off' })
    this.type = element('select', { 'aria-label': 'Type', change: () => this.search() },
      element('option', { value: '' }, 'any type'), ...TYPES.map(type => element('option', {}, type)))
    const form = element('form', { class: 'search', submit: (/** @type {SubmitEvent} */ event) => { event.preventDefault(); this.search() } },
      choice.menu(), this.pattern, this.type, element('button', {}, 'Find'))
    this.table = new Table('Keys', [
      { title: 'Key', show: (/** @type {Found} */ { key }) => element('code', {}, readableName(key, 120)) },
      { title: 'Type', show: ({ type }) => type }
    ], { rowsMax: KEYS_MAX, empty: 'No key in this database matches.', open: ({ key }) => this.open(key) })
    this.more = element('button', { type: 'button', hidden: true, click: () => this.list.during(() => this.next()) }, 'Find more')
    this.list = new Panel('Keys', { id: 'found' }, form, choice.pointer(), this.table.node, this.more)
    this.value = element('div', { class: 'value', tabindex: -1 }, invitation())
    this.node = element('div', { class: 'view split' }, this.list.node, element('section', { class: 'panel', 'aria-label': 'Value' }, this.value))
    /** @type {Found[]} */
    this.found = []
    this.cursor = '0'
    this.isKnown = false
    /** The number of the latest search. Replies to earlier searches are dropped. */
    this.turn = 0
    choice.watch(() => { if (choice.current !== this.database) this.enter(choice.current) })
  }

  /** Drops everything from the previous database, so that no change reaches a key of the same name. @param {Database} database */
  enter (database) {
    this.database = database
    this.turn++
    this.opened++
    this.table.update([])
    this.table.note.hidden = true
    this.more.hidden = true
    this.value.replaceChildren(invitation())
    this.isKnown = false
    if (this.node.isConnected) this.search()
  }

  async update () {
    if (!this.isKnown) this.search()
  }

  /** @param {string} pattern */
  find (pattern) {
    this.pattern.value = pattern
    this.type.value = ''
    this.search()
  }

  search () {
    this.isKnown = true
    this.found = []
    this.cursor = '0'
    this.turn++
    this.list.button.disabled = false
    return this.list.during(() => this.next())
  }

  /** Goes on with the search until a page is full. */
  async next () {
    const turn = this.turn
    const text = this.pattern.value
    const type = this.type.value
    this.list.say('Searching …')
    if (text && this.cursor === '0' && this.found.length === 0) {
      const isPattern = /[*?[\\]/.test(text)
      // A pattern can match the user's keys although it is not one of them itself.
      const named = await this.named(text).catch(error => isPattern && denial(error) ? [] : Promise.reject(error))
      if (turn !== this.turn) return
      this.found.push(...named)
      if (!isPattern) {
        this.more.hidden = true
        this.list.say('')
        return this.table.update(this.found, this.found.length > 0 ? '' : `This key does not exist in this database. Search for ${text}* to find keys with that prefix.`)
      }
    }
    const wanted = this.found.length + KEYS_OF_PAGE
    let steps = 0
    do {
      const words = ['SCAN', this.cursor, 'COUNT', String(COUNT), ...text ? ['MATCH', text] : [], ...type ? ['TYPE', type] : []]
      const [cursor, keys] = await this.database.run(...words)
      if (turn !== this.turn) return
      this.cursor = toLenientText(cursor)
      const found = await this.withTypes(keys.slice(0, KEYS_MAX - this.found.length))
      // Another search may have begun, whose list this is.
      if (turn !== this.turn) return
      this.found.push(...found)
    } while (this.cursor !== '0' && this.found.length < Math.min(wanted, KEYS_MAX) && ++steps < STEPS_MAX)
    const isFull = this.found.length >= KEYS_MAX
    this.more.hidden = this.cursor === '0' || isFull
    this.list.say(isFull ? `Only the first ${KEYS_MAX} keys are shown. Use a pattern to find others.` : '')
    this.table.update(this.found, this.cursor === '0' ? '' : 'More keys remain to be searched.')
  }

  /** Looks the text up as a literal key, even if it contains pattern characters. @param {string} text @returns {Promise<Found[]>} */
  async named (text) {
    const key = fromSpelled(text)
    const kind = toLenientText(await this.database.run('TYPE', key))
    return kind !== 'none' && (!this.type.value || this.type.value === kind) ? [{ key, type: kind }] : []
  }

  /** Those that are not in the list yet. @param {Uint8Array[]} keys @returns {Promise<Found[]>} */
  async withTypes (keys) {
    const known = new Set(this.found.map(({ key }) => key.join()))
    const fresh = keys.filter(key => !known.has(key.join()))
    const types = fresh.length > 0 ? await this.database.ask(fresh.map(key => ['TYPE', key])) : []
    return fresh.map((key, index) => ({ key, type: types[index] instanceof Refusal ? '?' : toLenientText(types[index]) }))
  }

  /** @param {Uint8Array} key */
  async open (key) {
    const turn = ++this.opened
    try {
      const found = await look(this.database, key)
      if (turn !== this.opened) return
      this.show(key, found)
    } catch (error) {
      if (turn !== this.opened) return
      this.value.replaceChildren(title(key), element('p', { class: 'fault', role: 'alert' }, error instanceof Error ? error.message : String(error)))
    }
    this.value.focus()
    this.value.scrollIntoView({ block: 'nearest' })
  }

  opened = 0

  /** @param {Uint8Array} key @param {Awaited<ReturnType<typeof look>>} found */
  show (key, found) {
    if (!found) {
      return this.value.replaceChildren(title(key), element('p', { class: 'note' }, 'The key no longer exists.'))
    }
    const facts = [
      ['Type', found.type], ['Length', `${exact(found.length)} ${found.unit}`], ['Memory', bytes(found.size)],
      ['Expires', found.ttl >= 0 ? `in ${span(found.ttl / 1000)}` : 'never'], ['Encoding', found.encoding]
    ]
    if (found.tags.length > 0) facts.push(['Tags', found.tags.map(tag => readableName(tag, 120)).join(', ')])
    const { database } = this
    const reload = () => { if (database === this.database) this.open(key) }
    const change = element('button', { type: 'button', click: () => { change.remove(); this.value.append(changes(database, key, found, reload)) } }, 'Change')
    this.value.replaceChildren(
      element('header', {}, title(key), element('button', { type: 'button', click: reload }, 'Reload'), change),
      element('dl', { class: 'facts' }, ...facts.map(([name, text]) => element('div', {}, element('dt', {}, name), element('dd', {}, text)))),
      found.note ? element('p', { class: 'note' }, found.note) : '', found.node)
  }
}

const invitation = () => element('p', { class: 'note' }, 'Select a key to see its value.')

/** @param {Uint8Array} key */
const title = key => element('h2', {}, element('code', {}, readableName(key, 300)))

/**
 * The controls that change a key. Nothing changes until a button is clicked.
 * @param {Database} database
 * @param {Uint8Array} key
 * @param {NonNullable<Awaited<ReturnType<typeof look>>>} found
 * @param {() => void} done
 */
function changes (database, key, found, done) {
  const fault = element('p', { class: 'fault', role: 'alert' })
  /** @param {() => Promise<string | void>} work */
  const trying = async work => {
    try {
      const wrong = await work()
      if (wrong) write(fault, wrong)
      else done()
    } catch (error) {
      write(fault, error instanceof Error ? error.message : String(error))
    }
  }
  const seconds = element('input', { type: 'number', min: 1, 'aria-label': 'Seconds', placeholder: 'seconds', value: found.ttl >= 0 ? Math.ceil(found.ttl / 1000) : null })
  const expire = async () => {
    if (!seconds.value) await database.run('PERSIST', key)
    else if (await database.run('EXPIRE', key, seconds.value) === 0) return 'The key no longer exists.'
  }
  const remove = element('button', { type: 'button', class: 'danger', click: () => {
    if (remove.dataset.sure) return trying(async () => { await database.run('DEL', key) })
    remove.dataset.sure = 'yes'
    write(remove, 'Yes, delete it')
  } }, 'Delete')
  const fields = element('div', { class: 'changes' },
    element('form', { submit: (/** @type {SubmitEvent} */ event) => { event.preventDefault(); trying(expire) } },
      element('label', {}, 'Expires after ', seconds), element('button', {}, 'Set expiry'), element('small', {}, 'Leave it empty for no expiry.')),
    remove, fault)
  const { text } = found
  if (found.type === 'string' && text !== undefined) {
    const area = element('textarea', { 'aria-label': 'New value', rows: 8, spellcheck: 'false' })
    area.value = text
    const save = async () => {
      // Replace only the value that was shown, because another client may have changed it.
      const answer = await database.run('SET', key, toBytes(area.value), 'KEEPTTL', 'IFEQ', toBytes(text))
      if (answer === null) return 'Another client has changed the value. Reload it and try again.'
    }
    fields.prepend(element('form', { submit: (/** @type {SubmitEvent} */ event) => { event.preventDefault(); trying(save) } }, area, element('button', {}, 'Save value')))
  }
  return fields
}
