// Shows the firing alerts at the top of the page: those of this node, and those about origins on any node of its cluster.

import { element } from './elements.js'
import { clock, exact, microseconds, percent, span } from './forms.js'
import { document as ask } from './server.js'

const REST = 5000
const ALERTS_MAX = 10
/** The formatter for each alert's value. All other values are counts. @type {Record<string, (value: number) => string>} */
const FORMS = { latency: microseconds, 'hit-ratio': percent, memory: percent, evictions: percent, 'cold-latency': seconds => microseconds(seconds * 1e6), outbox: span, 'region-lag': span, 'region-tombstones': percent, certificate: seconds => seconds > 0 ? span(seconds) : 'expired' }

/** @typedef {{ name: string, state: 'ok' | 'pending' | 'firing', since_unix_ms: number, value: number | null, threshold: number, summary: string, nodes?: string[] }} Alert */

/** @param {Alert} alert */
function sentence ({ name, value, threshold, summary, since_unix_ms: since, nodes }) {
  const form = FORMS[name] ?? exact
  return `${name}${nodes ? ` on ${nodes.join(', ')}` : ''}: ${value === null ? 'unknown' : form(value)}, since ${clock(since)}. ${summary} Threshold: ${form(threshold)}.`
}

export class Alerts {
  /** @param {import('./cluster.js').Cluster} cluster */
  constructor (cluster) {
    this.cluster = cluster
    /** @type {Alert[]} */
    this.own = []
    this.list = element('ul')
    this.node = element('div', { class: 'alerts', role: 'alert', hidden: true }, this.list)
    this.askedAt = -REST
  }

  async update () {
    if (performance.now() - this.askedAt >= REST) {
      this.askedAt = performance.now()
      const all = await ask('alerts')
      this.own = Array.isArray(all) ? all.filter(({ state }) => state === 'firing') : []
    }
    /** @type {Alert[]} */
    const shared = (this.cluster.status?.alerts ?? []).map(alert => ({ ...alert, state: 'firing', since_unix_ms: alert['since-unix-ms'] }))
    const own = this.own.filter(({ name }) => !shared.some(alert => alert.name === name))
    const texts = [...shared, ...own].slice(0, ALERTS_MAX).map(sentence)
    this.node.hidden = texts.length === 0
    if ([...this.list.children].map(line => line.textContent).join('\n') !== texts.join('\n')) {
      this.list.replaceChildren(...texts.map(text => element('li', {}, text)))
    }
  }
}
