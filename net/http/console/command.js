// Runs any command, typed as in redis-cli.

import { fromSpelled, readable, toLenientText, toText } from './bytes.js'
import { element, write } from './elements.js'
import { microseconds } from './forms.js'
import { Panel } from './panel.js'
import { Refusal, run } from './server.js'

const LINES_MAX = 500
const ANSWERS_MAX = 50
const LINE_CHARACTERS_MAX = 2000
const EARLIER_MAX = 100
/** These commands only affect their connection, and here each command has a connection of its own. */
const FOR_CONNECTIONS = new Set([
  'ASKING', 'AUTH', 'DISCARD', 'EXEC', 'MONITOR', 'MULTI', 'PSUBSCRIBE', 'PUNSUBSCRIBE', 'QUIT', 'READONLY', 'READWRITE',
  'RESET', 'SSUBSCRIBE', 'SUBSCRIBE', 'SUNSUBSCRIBE', 'UNSUBSCRIBE', 'UNWATCH', 'WATCH', 'CLIENT CACHING', 'CLIENT CAPA',
  'CLIENT NO-EVICT', 'CLIENT NO-TOUCH', 'CLIENT REPLY', 'CLIENT SETINFO', 'CLIENT SETNAME', 'CLIENT TRACKING',
  'CLIENT IMPORT-SOURCE', 'REPLCONF', 'SYNC'
])

/**
 * Splits a line into words, which are separated by spaces or quoted. `\x41` is a byte.
 * @param {string} line
 * @returns {Uint8Array[] | null} null: a quote is not closed
 */
export function words (line) {
  const found = []
  let rest = line.trim()
  while (rest) {
    const match = rest.match(/^(?:"((?:[^"\\]|\\.)*)"|'([^']*)'|([^\s"']+))(?=\s|$)/)
    if (!match) return null
    const [all, double, single, plain] = match
    if (double !== undefined) found.push(fromSpelled(double.replace(/\\(["\\nrt])/g, (_, one) => ({ n: '\n', r: '\r', t: '\t' }[/** @type {string} */ (one)] ?? one))))
    else found.push(fromSpelled(single ?? plain))
    rest = rest.slice(all.length).trimStart()
  }
  return found
}

/**
 * An answer in lines, as redis-cli writes it.
 * @param {any} value
 * @returns {string[]}
 */
function lines (value) {
  if (value === null) return ['(nil)']
  if (typeof value === 'number') return [`(integer) ${value}`]
  if (value instanceof Uint8Array) {
    const text = readable(toText(value)?.replaceAll('\r\n', '\n') ?? value, 1 << 16, true) || '""'
    return text.split('\n').map(line => line.slice(0, LINE_CHARACTERS_MAX))
  }
  if (!Array.isArray(value)) return [String(value)]
  if (value.length === 0) return ['(empty)']
  const all = []
  for (const [index, one] of value.entries()) {
    const number = `${index + 1}) `
    const [first, ...others] = lines(one)
    all.push(number + first, ...others.map(line => ' '.repeat(number.length) + line))
    if (all.length > LINES_MAX) break
  }
  return all
}

export class CommandLine {
  /** @param {import('./choice.js').DatabaseChoice} choice */
  constructor (choice) {
    this.choice = choice
    this.input = element('input', { type: 'text', 'aria-label': 'Command', placeholder: 'GET user:7', autocomplete: 'off', spellcheck: 'false', autocapitalize: 'off', keydown: (/** @type {KeyboardEvent} */ event) => this.recall(event) })
    this.answers = element('div', { class: 'answers', role: 'log' })
    const form = element('form', { class: 'search', submit: (/** @type {SubmitEvent} */ event) => { event.preventDefault(); this.run() } }, choice.menu(), this.input, element('button', {}, 'Run'))
    this.panel = new Panel('Command', { hint: 'Commands run immediately, without confirmation' }, form, this.answers)
    this.node = element('div', { class: 'view' }, this.panel.node)
    /** @type {string[]} */
    this.earlier = []
    this.place = 0
    this.isWaiting = false
  }

  async run () {
    if (this.isWaiting) return this.panel.say('The previous command is still waiting for its reply. Commands run one at a time here.')
    const line = this.input.value
    const parts = words(line)
    if (!parts) return this.panel.say('A quote is not closed.')
    if (parts.length === 0) return
    this.panel.say('')
    this.earlier = [...this.earlier.filter(known => known !== line), line].slice(-EARLIER_MAX)
    this.place = this.earlier.length
    this.input.value = ''
    const took = element('small')
    const answer = element('pre', {}, 'Waiting …')
    this.answers.prepend(element('article', {}, element('header', {}, element('code', {}, `db ${this.choice.current.number}> ${readable(line, 300)}`), took), answer))
    while (this.answers.childElementCount > ANSWERS_MAX) this.answers.lastElementChild?.remove()
    const begin = performance.now()
    this.isWaiting = true
    try {
      const all = lines(await this.ask(parts))
      write(answer, all.slice(0, LINES_MAX).join('\n') + (all.length > LINES_MAX ? `\n… only the first ${LINES_MAX} lines are shown` : ''))
    } catch (error) {
      answer.className = 'fault'
      write(answer, error instanceof Error ? error.message : String(error))
    }
    this.isWaiting = false
    this.panel.say('')
    write(took, microseconds((performance.now() - begin) * 1000))
  }

  /**
   * Runs a command in the chosen database, which SELECT changes.
   * @param {Uint8Array[]} words
   */
  async ask (words) {
    const [first, second] = words.map(word => toLenientText(word).toUpperCase())
    const lasting = [first, `${first} ${second}`].find(name => FOR_CONNECTIONS.has(name))
    if (lasting) throw new Refusal(`${lasting} needs a persistent connection, which the console does not have: use redis-cli.`)
    if (first !== 'SELECT') return this.choice.current.run(...words)
    const answer = await run(...words)
    this.choice.choose(Number(second))
    return answer
  }

  /** @param {KeyboardEvent} event */
  recall (event) {
    const step = { ArrowUp: -1, ArrowDown: 1 }[event.key]
    if (!step) return
    event.preventDefault()
    this.place = Math.min(Math.max(this.place + step, 0), this.earlier.length)
    this.input.value = this.earlier[this.place] ?? ''
  }
}
