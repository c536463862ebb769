// Lists the writes that their origins have refused, on all nodes. They are retried or discarded after a confirmation.

import { readable, readableName, toLenientText } from './bytes.js'
import { element, write } from './elements.js'
import { bytes, exact } from './forms.js'
import { Panel } from './panel.js'
import { Refusal, denial, run } from './server.js'
import { Table } from './table.js'

const ROWS_MAX = 100

/** @typedef {{ key: Uint8Array, origin: Uint8Array, version: Uint8Array, refused_at: number, reason: Uint8Array, value: Uint8Array | null, value_bytes: number }} Write */

/** The subcommands of CLASS. */
const ACTIONS = {
  RETRY: { verb: 'Retry', done: 'Retried', effect: 'This replaces what the origin has now.' },
  DISCARD: { verb: 'Discard', done: 'Discarded', effect: 'This cannot be undone.' }
}

/** @param {any[]} words the names and values of a map @returns {Write} */
function toWrite (words) {
  const pairs = words.flatMap((word, index) => index % 2 ? [] : [[toLenientText(word), words[index + 1]]])
  return Object.fromEntries(pairs)
}

export class RefusedWrites {
  constructor () {
    this.table = new Table('Refused writes', [
      { title: 'Key', show: (/** @type {Write} */ { key }) => element('code', {}, readableName(key, 100)) },
      { title: 'Origin', isMinor: true, show: ({ origin }) => readable(origin) },
      { title: 'Refused', isMinor: true, show: row => new Date(row.refused_at).toLocaleString('sv') },
      { title: 'Reason', show: ({ reason }) => readable(reason, 300) },
      { title: 'Value', isMinor: true, show: ({ value }) => value === null ? 'deletion' : element('code', {}, readableName(value, 100)) },
      { title: 'Size', isMinor: true, isNumber: true, show: row => row.value === null ? '' : bytes(row.value_bytes) },
      { title: 'Action', show: ({ key }) => this.buttons(key) }
    ], { rowsMax: ROWS_MAX, empty: 'No write is waiting after a refusal.' })
    this.all = this.buttons(null)
    this.all.hidden = true
    this.question = element('p')
    this.yes = element('button', { class: 'does' })
    this.send = async () => {}
    this.dialog = element('dialog', { 'aria-label': 'Confirm the action' },
      element('form', { method: 'dialog', submit: () => this.panel.during(this.send) },
        this.question,
        element('menu', {}, element('button', { type: 'button', click: () => this.dialog.close() }, 'Cancel'), this.yes)))
    this.panel = new Panel('Refused writes', { id: 'refused', hint: 'Acknowledged writes that their origins did not take, on all nodes' }, this.table.node, this.all, this.dialog)
    this.node = this.panel.node
    /** What the table shows. Its buttons keep the focus while that does not change. @type {string | null} */
    this.shown = null
    this.isAsking = false
  }

  /** @param {Uint8Array | null} key null stands for all keys */
  buttons (key) {
    /** @param {keyof typeof ACTIONS} action */
    const button = action => element('button', { type: 'button', click: () => this.confirm(action, key) }, ACTIONS[action].verb + (key ? '' : ' all'))
    return element('div', { class: 'actions' }, button('RETRY'), button('DISCARD'))
  }

  /** @param {keyof typeof ACTIONS} action @param {Uint8Array | null} key */
  confirm (action, key) {
    const { verb, done, effect } = ACTIONS[action]
    write(this.question, `${verb} ${key ? `the write of ${readableName(key, 200)}` : 'all refused writes'}? ${effect}`)
    write(this.yes, `Yes, ${verb.toLowerCase()}`)
    this.send = async () => {
      const count = await run('CLASS', action, ...(key ? ['KEYS', key] : ['ALL']))
      this.panel.say(`${done} ${exact(count)} ${count === 1 ? 'write' : 'writes'}.`)
      await this.update()
    }
    this.dialog.showModal()
  }

  async update () {
    // The answer waits while a shard has no primary.
    if (this.isAsking) return
    this.isAsking = true
    try {
      /** @type {Write[]} */
      const writes = (await run('CLASS', 'REFUSED', 'COUNT', String(ROWS_MAX))).map(toWrite)
      this.show(writes, writes.length === ROWS_MAX ? `The oldest ${ROWS_MAX} are shown.` : '')
    } catch (error) {
      if (!(error instanceof Refusal || denial(error))) throw error
      this.show([], denial(error) || /** @type {Error} */ (error).message)
    } finally {
      this.isAsking = false
    }
  }

  /** @param {Write[]} writes @param {string} note */
  show (writes, note) {
    const shown = note + writes.map(row => `${toLenientText(row.version)} ${row.refused_at}`).join()
    if (shown !== this.shown) this.table.update(writes, note)
    this.shown = shown
    this.all.hidden = writes.length === 0
  }
}
