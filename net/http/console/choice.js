// Keeps the choice of database, which all views share, and the menus that change it.

import { Database } from './database.js'
import { element, write } from './elements.js'
import { count } from './forms.js'

/** The menus offer the default number of databases if INFO names none, as for a user who may not run it. */
const USUAL = Array.from({ length: 16 }, (_, number) => number)

export class DatabaseChoice {
  current = new Database(0)
  /** The number of keys in each database that has some. @type {Map<number, number>} */
  sizes = new Map()
  /** @type {(() => void)[]} */
  listeners = []

  /** @param {number} number */
  choose (number) {
    if (number !== this.current.number) this.current = new Database(number)
    for (const listener of this.listeners) listener()
  }

  /** @param {import('./info.js').Info} info */
  update (info) {
    this.sizes = new Map(info.rows('keyspace', 'db').map(({ name, keys }) => [Number(name), Number(keys)]))
    for (const listener of this.listeners) listener()
  }

  /** Calls `listener` now, and whenever the choice or the sizes may have changed. @param {() => void} listener */
  watch (listener) {
    this.listeners.push(listener)
    listener()
  }

  /** The other databases that have keys. */
  others () {
    return [...this.sizes.keys()].filter(number => number !== this.current.number)
  }

  /** Finds a database that has the key, and prefers the current one. @param {Uint8Array} key */
  async locate (key) {
    for (const number of [this.current.number, ...this.others()]) {
      if (await new Database(number).run('EXISTS', key).catch(() => 0)) return number
    }
    return this.current.number
  }

  menu () {
    const menu = element('select', { 'aria-label': 'Database' })
    menu.addEventListener('change', () => this.choose(Number(menu.value)))
    this.watch(() => {
      const numbers = [...new Set([0, this.current.number, ...this.sizes.size > 0 ? this.sizes.keys() : USUAL])].sort((a, b) => a - b)
      // A needless change would disturb an open menu.
      if (numbers.join() !== Array.from(menu.options, ({ value }) => value).join()) {
        menu.replaceChildren(...numbers.map(value => element('option', { value }, `db ${value}`)))
      }
      if (menu.value !== String(this.current.number)) menu.value = String(this.current.number)
    })
    return menu
  }

  /** A line that names the other databases with keys. */
  pointer () {
    const line = element('p', { class: 'note' })
    this.watch(() => {
      const others = this.others().map(number => `db ${number} (${count(this.sizes.get(number) ?? 0)})`)
      write(line, `Other databases have keys: ${others.join(', ')}.`)
      line.hidden = others.length === 0
    })
    return line
  }
}
