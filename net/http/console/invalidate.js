// Defines the form that invalidates keys by tag, class, name or pattern. It asks for confirmation first.

import { readable } from './bytes.js'
import { Database } from './database.js'
import { element, write } from './elements.js'
import { exact } from './forms.js'
import { Panel } from './panel.js'

/** The subcommands of INVALIDATE. @type {Record<string, { label: string, example: string, subject: string, isInDatabase?: boolean }>} */
const KINDS = {
  TAGS: { label: 'Tags', example: 'user:7, prices', subject: 'all keys with any of the tags' },
  CLASS: { label: 'Class', example: 'user', subject: 'all keys of the class' },
  KEYS: { label: 'Key', example: 'user:7', subject: 'the key', isInDatabase: true },
  MATCH: { label: 'Pattern', example: 'user:*', subject: 'all keys that match', isInDatabase: true }
}

export class Invalidate {
  /** @param {import('./choice.js').DatabaseChoice} choice */
  constructor (choice) {
    this.choice = choice
    const menu = choice.menu()
    menu.hidden = true
    this.input = element('input', { type: 'search', required: true, 'aria-label': 'What to invalidate', placeholder: KINDS.TAGS.example, autocomplete: 'off', spellcheck: 'false' })
    this.kind = element('select', { 'aria-label': 'Invalidate by' },
      ...Object.entries(KINDS).map(([value, { label }]) => element('option', { value }, label)))
    this.kind.addEventListener('change', () => {
      this.input.placeholder = KINDS[this.kind.value].example
      menu.hidden = !KINDS[this.kind.value].isInDatabase
    })
    this.button = element('button', {}, 'Invalidate')
    this.question = element('p')
    this.fault = element('p', { class: 'fault', role: 'alert' })
    this.dialog = element('dialog', { 'aria-label': 'Confirm the invalidation' },
      element('form', { method: 'dialog', submit: () => this.send() },
        this.question,
        element('menu', {},
          element('button', { type: 'button', click: () => this.dialog.close() }, 'Cancel'),
          element('button', { class: 'does' }, 'Yes, invalidate'))))
    const form = element('form', { class: 'search', submit: (/** @type {SubmitEvent} */ event) => this.confirm(event) },
      this.kind, menu, this.input, this.button)
    const hint = 'This removes keys from the cache on all nodes, but never from an origin. Tags and classes cover all databases.'
    this.panel = new Panel('Invalidate', { hint }, form, this.fault, this.dialog)
    this.node = this.panel.node
  }

  subject () {
    const { subject, isInDatabase } = KINDS[this.kind.value]
    return `${subject} ${readable(this.input.value, 200)}${isInDatabase ? ` in database ${this.choice.current.number}` : ''}`
  }

  /** @param {SubmitEvent} event */
  confirm (event) {
    event.preventDefault()
    write(this.question, `Invalidate ${this.subject()}?`)
    this.dialog.showModal()
  }

  async send () {
    const [kind, text, subject] = [this.kind.value, this.input.value, this.subject()]
    write(this.fault, '')
    this.panel.say(`Invalidating ${subject}…`)
    this.button.disabled = true
    try {
      const database = KINDS[kind].isInDatabase ? this.choice.current : new Database(0)
      const removed = await database.run('INVALIDATE', kind, ...(kind === 'TAGS' ? text.split(/[ ,]/).filter(Boolean) : [text]))
      this.panel.say(typeof removed === 'number' ? `Invalidated ${exact(removed)} ${removed === 1 ? 'key' : 'keys'}.` : `Invalidated ${subject}.`)
    } catch (error) {
      this.panel.say('')
      write(this.fault, error instanceof Error ? error.message : String(error))
    } finally {
      this.button.disabled = false
    }
  }
}
