// Defines a titled section of the page, with an optional button and a line for progress or errors.

import { element, write } from './elements.js'
import { denial } from './server.js'

export class Panel {
  /**
   * @param {string} title
   * @param {{ id?: string, hint?: string, action?: string, run?: () => Promise<void> }} [options]
   * @param {Node[]} content
   */
  constructor (title, options = {}, ...content) {
    const { action, run } = options
    this.note = element('p', { class: 'note', role: 'status', hidden: true })
    this.content = element('div', { class: 'content' }, ...content)
    this.button = element('button', { type: 'button', hidden: !action, click: () => run && this.during(run) }, action)
    this.node = element('section', { class: 'panel', id: options.id, 'aria-label': title },
      element('header', {}, element('h2', {}, title), options.hint && element('p', { class: 'hint' }, options.hint), this.button),
      this.note, this.content)
  }

  /** Shows a note, or hides it if the text is empty. @param {string} text */
  say (text) {
    write(this.note, text)
    this.note.hidden = !text
  }

  /** Fills the panel, or says that the user may not see it. @param {() => Promise<void>} fill */
  async ifPermitted (fill) {
    let text = ''
    try {
      await fill()
    } catch (error) {
      text = denial(error)
      if (!text) throw error
    }
    this.say(text)
    this.content.hidden = Boolean(text)
  }

  /** Runs slow work, unless earlier work is still running. @param {() => Promise<void>} work */
  async during (work) {
    if (this.button.disabled) return
    this.button.disabled = true
    try {
      await work()
    } catch (error) {
      this.say(denial(error) || (error instanceof Error ? error.message : String(error)))
    } finally {
      this.button.disabled = false
    }
  }
}
