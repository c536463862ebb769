// Draws a stack of time-series charts. They share one time axis and one cursor.

import { above, area, below, path } from './chart.js'
import { element, reading, shape, write } from './elements.js'
import { clock, span } from './forms.js'

const HEIGHT = 54
/** Room above the highest point, for its label. */
const HEAD = 9
const SPANS = [300, 900, 3600]

/** @typedef {import('./info.js').Info} Info */
/** @typedef {import('./history.js').Past} Past */
/**
 * @typedef {object} Line
 * @property {string} series
 * @property {string} name
 */
/**
 * @typedef {object} Reading a number beside the chart
 * @property {string} field as INFO names it, or the history
 * @property {string} [name]
 * @property {string} [singular] replaces the name while the number is 1
 * @property {(value: number) => string} [form]
 * @property {(now: Info, before: Info | null, past: Past) => number | null} of
 */
/**
 * @typedef {object} Track
 * @property {string} title
 * @property {(value: number) => string} form
 * @property {Line[]} lines
 * @property {Reading[]} readings the first one is the large one
 * @property {boolean} [isRatio]
 * @property {boolean} [isLogarithmic] for numbers whose extremes are far apart
 * @property {(now: Info) => number} [limit] a line that cannot be passed; 0 for none
 */

/** The last number of a series. @param {string} name */
export const last = name => (/** @type {Info} */ _now, /** @type {Info | null} */ _before, /** @type {Past} */ past) => {
  // The newest samples may still be missing.
  const values = past.series[name]?.slice(-3) ?? []
  return values.findLast(value => value != null) ?? null
}

/** The CSS class of a label. A label that names a line gets that line's colour. @param {Track} track @param {string} name */
function keyOf ({ lines }, name) {
  const index = lines.findIndex(line => line.name === name)
  return index === -1 ? 'name' : `name key${index}`
}

/** Creates the elements of a track. @param {Track} track */
function laneOf (track) {
  const readings = track.readings.map(({ field, form }) => reading(field, form ?? track.form))
  const labels = track.readings.map(({ name }) => name ? element('span', { class: keyOf(track, name) }, name) : undefined)
  const [first, ...others] = labels.map((label, index) =>
    element('span', { class: index ? 'side' : 'main' }, readings[index].node, label))
  const parts = {
    lines: track.lines.map((_, index) => shape('path', { class: `line line${index}` })),
    area: shape('path', { class: 'area' }),
    limit: shape('line', { class: 'limit' }),
    top: element('span', { class: 'top' }),
    low: element('span', { class: 'low' }),
    here: element('span', { class: 'here', hidden: true })
  }
  const svg = shape('svg', { role: 'img', height: HEIGHT }, parts.area, parts.limit, ...parts.lines)
  const node = element('div', { class: 'track' },
    element('div', { class: 'label' }, element('h2', {}, track.title), first,
      others.length > 0 && element('span', { class: 'sides' }, ...others)),
    element('div', { class: 'plot' }, svg, parts.top, parts.low, parts.here))
  return { ...parts, track, readings, labels, svg, node }
}

export class Tracks {
  /** @param {Track[]} tracks */
  constructor (tracks) {
    this.lanes = tracks.map(laneOf)
    this.rule = element('div', { class: 'rule', hidden: true })
    this.moment = element('output', { class: 'moment' })
    this.axis = element('div', { class: 'axis', 'aria-hidden': 'true' })
    this.seconds = SPANS[0]
    this.isChosen = false
    this.choices = SPANS.map(seconds => element('button',
      { type: 'button', 'aria-pressed': seconds === this.seconds, click: () => { this.isChosen = true; this.choose(seconds) } }, span(seconds)))
    this.node = element('section', { class: 'tracks', 'aria-label': 'Metrics over time' },
      element('div', { class: 'bar-above' }, this.moment,
        element('div', { class: 'choice', role: 'group', 'aria-label': 'Time range' }, ...this.choices)),
      element('div', { class: 'lanes', tabindex: 0, 'aria-label': 'Charts; use the arrow keys to move the cursor' },
        ...this.lanes.map(({ node }) => node), this.rule),
      this.axis)
    /** @type {Past | null} */
    this.past = null
    /** @type {Info | null} */
    this.info = null
    /** What is read, as a part of the axis. @type {number | null} */
    this.at = null
    this.listen()
  }

  listen () {
    const area = /** @type {HTMLElement} */ (this.node.children[1])
    area.addEventListener('pointermove', event => this.read(this.part(event.clientX)))
    area.addEventListener('pointerdown', event => this.read(this.part(event.clientX)))
    area.addEventListener('pointerleave', event => event.pointerType === 'mouse' && this.read(null))
    area.addEventListener('blur', () => this.read(null))
    area.addEventListener('keydown', event => {
      const step = { ArrowLeft: -1, ArrowRight: 1, PageUp: -10, PageDown: 10 }[event.key]
      if (event.key === 'Escape') this.read(null)
      if (!step || !this.past) return
      event.preventDefault()
      const one = this.past.interval / 1000 / this.seconds
      this.read(Math.min(Math.max((this.at ?? 1) + step * one, 0), 1))
    })
    new ResizeObserver(() => this.draw()).observe(area)
  }

  /** @param {number} seconds */
  choose (seconds) {
    this.seconds = seconds
    for (const [index, choice] of this.choices.entries()) choice.setAttribute('aria-pressed', String(SPANS[index] === seconds))
    this.draw()
  }

  /** Switches to 15 minutes once more than half of that is recorded. @param {Past} past */
  fit (past) {
    const values = past.series.used_memory ?? []
    const first = values.findIndex(value => value != null)
    const known = first === -1 ? 0 : (values.length - first) * past.interval / 1000
    const seconds = known > SPANS[1] / 2 ? SPANS[1] : SPANS[0]
    if (seconds !== this.seconds) this.choose(seconds)
  }

  /** Where a point of the screen is on the axis. @param {number} x */
  part (x) {
    const { left, width } = this.lanes[0].svg.getBoundingClientRect()
    const part = (x - left) / width
    return part >= 0 && part <= 1 ? part : null
  }

  /** @param {Info} info @param {Info | null} before @param {Past} past */
  update (info, before, past) {
    this.past = past
    this.info = info
    if (!this.isChosen) this.fit(past)
    for (const { track, readings, labels } of this.lanes) {
      for (const [index, { of, name = '', singular = name }] of track.readings.entries()) {
        const value = of(info, before, past)
        const label = labels[index]
        readings[index].set(value)
        if (label) write(label, value === 1 ? singular : name)
      }
    }
    this.draw()
  }

  draw () {
    const { past, info } = this
    const width = this.lanes[0].svg.getBoundingClientRect().width
    if (!past || !info || width === 0) return
    const samples = Math.round(this.seconds * 1000 / past.interval)
    for (const lane of this.lanes) this.drawLane(lane, past, info, { width, samples })
    this.drawAxis(past.end || info.at)
    this.read(this.at)
  }

  /**
   * @param {ReturnType<typeof laneOf>} lane
   * @param {Past} past
   * @param {Info} info
   * @param {{ width: number, samples: number }} size
   */
  drawLane (lane, past, info, { width, samples }) {
    const { track, svg } = lane
    const all = track.lines.map(({ series }) => (past.series[series] ?? []).slice(-samples))
    const known = all.flat().filter(value => value != null)
    const limit = track.limit?.(info) ?? 0
    const highest = known.reduce((most, value) => Math.max(most, value), 0)
    // Small changes of a hit ratio matter, so its scale does not start at zero.
    const lowest = known.reduce((least, value) => Math.min(least, value), track.isRatio ? 1 : Infinity)
    const from = track.isRatio ? Math.max(Math.floor(lowest * 10 - 1e-9) / 10, 0) : track.isLogarithmic ? below(lowest / 2) : 0
    const top = track.isRatio ? 1 : limit > 0 && highest > limit / 4 ? Math.max(limit, highest) : above(highest)
    const scale = track.isLogarithmic ? Math.log : Number
    /** @param {number} value */
    const y = value => HEAD + (1 - (scale(value) - scale(from)) / (scale(top) - scale(from))) * (HEIGHT - HEAD - 1)
    const step = width / Math.max(samples - 1, 1)
    svg.setAttribute('width', String(width))
    svg.setAttribute('viewBox', `0 0 ${width} ${HEIGHT}`)
    for (const [index, values] of all.entries()) {
      /** @param {number} at */
      const x = at => width - (values.length - 1 - at) * step
      lane.lines[index].setAttribute('d', path(values, x, y))
      if (index === 0) lane.area.setAttribute('d', from > 0 ? '' : area(values, x, y))
    }
    const showsLimit = limit > 0 && limit <= top
    for (const [name, value] of Object.entries({ x1: 0, x2: width, y1: y(limit), y2: y(limit) })) {
      lane.limit.setAttribute(name, String(showsLimit ? value : -9))
    }
    write(lane.top, known.length > 0 ? track.form(top) : 'no data yet')
    write(lane.low, from > 0 && known.length > 0 ? track.form(from) : '')
    const extremes = known.length > 0
      ? `between ${track.form(Math.min(...known))} and ${track.form(highest)} in the last ${span(this.seconds)}`
      : 'no data yet'
    svg.setAttribute('aria-label', `${track.title}: ${extremes}`)
  }

  /** @param {number} end */
  drawAxis (end) {
    const marks = [0, 0.25, 0.5, 0.75].map(part => clock(end - (1 - part) * this.seconds * 1000).slice(0, this.seconds < 600 ? 8 : 5))
    const texts = [...marks, clock(end)]
    if (this.axis.childElementCount === 0) this.axis.append(...texts.map(() => element('span')))
    for (const [index, text] of texts.entries()) write(this.axis.children[index], text)
  }

  /** Shows what all lanes had at this part of the axis. @param {number | null} part */
  read (part) {
    this.at = part
    const { past } = this
    this.rule.hidden = part === null || !past
    for (const { here } of this.lanes) here.hidden = this.rule.hidden
    if (part === null || !past) return write(this.moment, '')
    const before = Math.round((1 - part) * this.seconds * 1000 / past.interval)
    const { left, width } = this.lanes[0].svg.getBoundingClientRect()
    const x = width * (1 - before * past.interval / 1000 / this.seconds)
    const outer = /** @type {Element} */ (this.rule.parentElement).getBoundingClientRect().left
    this.rule.style.transform = `translateX(${left - outer + x}px)`
    for (const { track, here } of this.lanes) {
      const texts = track.lines.map(({ series, name }) => {
        const value = past.series[series]?.at(-1 - before)
        return value == null ? null : `${name} ${track.form(value)}`.trim()
      })
      write(here, texts.filter(Boolean).join('  ') || 'unknown')
      here.classList.toggle('left', x > width / 2)
      here.style.left = `${x}px`
    }
    write(this.moment, clock(past.end - before * past.interval))
  }
}
