// Runs commands in one database. Every request begins in database 0, so each one selects the database again.

import { toText } from './bytes.js'
import { Refusal, ask, run } from './server.js'

/** @typedef {import('./server.js').Word} Word */

/** Only text can follow SELECT in a pipeline. @param {Word[]} words */
const isText = words => words.every(word => typeof word === 'string' || toText(word) !== null)

export class Database {
  /** @param {number} number */
  constructor (number) {
    this.number = number
  }

  /**
   * @param {Word[][]} commands
   * @returns {Promise<any[]>} the result of each, or a `Refusal`
   */
  async ask (commands) {
    if (this.number === 0) return ask(commands)
    const select = ['SELECT', String(this.number)]
    // The database may be missing or forbidden, and a pipeline continues in database 0 after a failed SELECT.
    await run(...select)
    const [selected, ...answers] = await ask([select, ...commands.filter(isText)])
    if (selected instanceof Refusal) throw selected
    return commands.map(words => isText(words) ? answers.shift() : new Refusal('The console can send binary arguments only to database 0: use redis-cli.'))
  }

  /** Runs one command. @param {Word[]} words */
  async run (...words) {
    const [answer] = await this.ask([words])
    if (answer instanceof Refusal) throw answer
    return answer
  }
}
