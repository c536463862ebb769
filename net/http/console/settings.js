// Shows the current settings, and changes one when it is clicked. A change lasts until the server restarts.

import { pairs } from './answers.js'
import { readable, toLenientText } from './bytes.js'
import { element, write } from './elements.js'
import { Panel } from './panel.js'
import { document as fetchDocument, run } from './server.js'
import { Table } from './table.js'

const SETTINGS_MAX = 1000
/** The values of these settings are masked. */
const isSecret = (/** @type {string} */ name) => /pass|secret|auth$/.test(name)

/** @typedef {{ name: string, value: string, meaning: string }} Setting */

export class Settings {
  constructor () {
    this.table = new Table('Settings', [
      { title: 'Setting', show: (/** @type {Setting} */ { name }) => element('code', {}, name), order: ({ name }) => name },
      { title: 'Value', show: ({ name, value }) => isSecret(name) && value ? '••••••' : readable(value, 300) },
      { title: 'Description', isMinor: true, show: ({ meaning }) => element('span', { class: 'hint' }, meaning) }
    ], { rowsMax: SETTINGS_MAX, empty: 'No setting matches.', open: setting => this.edit(setting), sortedBy: 0 })
    this.filter = element('input', { type: 'search', placeholder: 'Filter by name or value', 'aria-label': 'Filter settings', input: () => this.show() })
    this.input = element('input', { type: 'text', 'aria-label': 'New value', autocomplete: 'off', spellcheck: 'false' })
    this.label = element('code')
    this.meaning = element('p')
    this.fault = element('p', { class: 'fault', role: 'alert' })
    this.dialog = element('dialog', { 'aria-label': 'Change a setting' },
      element('form', { method: 'dialog', submit: (/** @type {SubmitEvent} */ event) => this.change(event) },
        element('h2', {}, 'Change ', this.label),
        this.meaning,
        element('p', { class: 'hint' }, 'The change applies immediately and lasts until the server restarts. Run CONFIG REWRITE to save it.'),
        this.input, this.fault,
        element('menu', {},
          element('button', { type: 'button', click: () => this.dialog.close() }, 'Cancel'),
          element('button', { class: 'does' }, 'Apply'))))
    this.panel = new Panel('Settings', { id: 'all-settings', hint: 'Select a setting to change it' }, this.filter, this.table.node, this.dialog)
    this.node = this.panel.node
    /** @type {Setting[]} */
    this.settings = []
    this.isKnown = false
  }

  async update () {
    if (this.isKnown) return
    this.isKnown = true
    await this.panel.ifPermitted(() => this.ask())
  }

  async ask () {
    const found = pairs(await run('CONFIG', 'GET', '*'))
    /** @type {Record<string, string>} */
    const meanings = await fetchDocument('console/settings.json') ?? {}
    this.settings = found.map(([word, value]) => {
      const name = toLenientText(word)
      return { name, value: toLenientText(value), meaning: name in meanings ? `${meanings[name].replaceAll('`', '')}.` : '' }
    })
    this.show()
  }

  show () {
    const wanted = this.filter.value.toLowerCase()
    this.table.update(this.settings.filter(({ name, value }) =>
      name.includes(wanted) || (!isSecret(name) && value.toLowerCase().includes(wanted))))
  }

  /** @param {Setting} setting */
  edit ({ name, value, meaning }) {
    write(this.meaning, meaning)
    write(this.label, name)
    write(this.fault, '')
    this.input.type = isSecret(name) ? 'password' : 'text'
    this.input.value = isSecret(name) ? '' : value
    this.dialog.showModal()
    this.input.select()
  }

  /** @param {SubmitEvent} event */
  async change (event) {
    event.preventDefault()
    try {
      await run('CONFIG', 'SET', this.label.textContent ?? '', this.input.value)
      this.dialog.close()
      await this.ask()
    } catch (error) {
      write(this.fault, error instanceof Error ? error.message : String(error))
    }
  }
}
