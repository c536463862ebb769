// Shows the firing alerts at the top of the page.

import { element } from './elements.js'
import { clock, exact, microseconds, percent, span } from './forms.js'
import { document as ask } from './server.js'

const REST = 5000
const ALERTS_MAX = 10
/** The formatter for each alert's value. All other values are counts. @type {Record<string, (value: number) => string>} */
const FORMS = { latency: microseconds, 'hit-ratio': percent, memory: percent, evictions: percent, 'cold-latency': seconds => microseconds(seconds * 1e6), 'region-lag': span, 'region-tombstones': percent, certificate: seconds => seconds > 0 ? span(seconds) : 'expired' }

/** @typedef {{ name: string, state: 'ok' | 'pending' | 'firing', since_unix_ms: number, value: number | null, threshold: number, summary: string }} Alert */

/** @param {Alert} alert */
function sentence ({ name, value, threshold, summary, since_unix_ms: since }) {
  const form = FORMS[name] ?? exact
  return `${name}: ${value === null ? 'unknown' : form(value)}, since ${clock(since)}. ${summary} Threshold: ${form(threshold)}.`
}

export class Alerts {
  constructor () {
    this.list = element('ul')
    this.node = element('div', { class: 'alerts', role: 'alert', hidden: true }, this.list)
    this.askedAt = -REST
  }

  async update () {
    if (performance.now() - this.askedAt < REST) return
    this.askedAt = performance.now()
    /** @type {Alert[]} */
    const all = await ask('alerts') ?? []
    const firing = Array.isArray(all) ? all.filter(({ state }) => state === 'firing').slice(0, ALERTS_MAX) : []
    const texts = firing.map(sentence)
    this.node.hidden = texts.length === 0
    if ([...this.list.children].map(line => line.textContent).join('\n') !== texts.join('\n')) {
      this.list.replaceChildren(...texts.map(text => element('li', {}, text)))
    }
  }
}
