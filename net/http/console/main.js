// Runs the page: it switches between views and polls the server.

import { Alerts } from './alerts.js'
import { toLenientText } from './bytes.js'
import { DatabaseChoice } from './choice.js'
import { Classes } from './classes.js'
import { Clients } from './clients.js'
import { Cluster } from './cluster.js'
import { CommandLine } from './command.js'
import { Curve } from './curve.js'
import { byId, element, write } from './elements.js'
import { clock, span } from './forms.js'
import { NOTHING, lastHour } from './history.js'
import { HotKeys } from './hot.js'
import { Info } from './info.js'
import { Keys } from './keys.js'
import { Lanes } from './lanes.js'
import { Overview } from './overview.js'
import { askForPassword } from './password.js'
import { Patterns } from './patterns.js'
import { Regions } from './regions.js'
import { Failure, Refusal, ask, denial } from './server.js'
import { Settings } from './settings.js'
import { listen } from './shortcuts.js'
import { Slow } from './slow.js'
import { ColdValues, Compression, ResidentMemory } from './storage.js'

/** The polling interval in milliseconds. */
const INTERVAL = 2000
const READY = 'ready'

const choice = new DatabaseChoice()
const keys = new Keys(choice)
const cluster = new Cluster()
/** @param {number} database @param {Uint8Array} key */
const openKey = (database, key) => {
  choice.choose(database)
  location.hash = 'keys'
  keys.open(key)
}
/** @param {number} database @param {string} pattern */
const findKeys = (database, pattern) => {
  choice.choose(database)
  location.hash = 'keys'
  keys.find(pattern)
}
const patterns = new Patterns({ find: findKeys, open: openKey })
const overview = new Overview({
  cluster: cluster.line,
  main: [patterns, new ColdValues(), new Compression(), new Regions(), new Lanes(), new ResidentMemory(), new Slow(8)],
  aside: [new Curve(), patterns.largest, new HotKeys(async key => openKey(await choice.locate(key), key))]
})

/** @type {Record<string, { node: Node, update?: (info: Info, before: Info | null, past: import('./history.js').Past) => void | Promise<void> }>} */
const views = {
  overview,
  cluster,
  keys,
  clients: new Clients(),
  slow: new Slow(),
  settings: new Settings(),
  command: new CommandLine(choice),
  classes: new Classes(cluster, choice)
}

const alerts = new Alerts(cluster)
const banner = element('p', { class: 'banner', role: 'alert', hidden: true })
const denied = element('p', { class: 'note', role: 'status' })
const place = element('div', { id: 'view' })
byId('main').append(banner, alerts.node, place)

/** @type {Info | null} */
let before = null
/** @type {Info | null} */
let info = null
let past = NOTHING
let pastAt = 0
let isPaused = false
/** Whether the user may not run INFO. The views that do not depend on it still work. */
let isInfoDenied = false

const links = [...document.querySelectorAll('#views a')].map(link => /** @type {HTMLAnchorElement} */ (link))
const shown = () => location.hash.slice(1) in views ? location.hash.slice(1) : 'overview'
/** @returns {typeof views[string]} */
const shownView = () => isInfoDenied && ['overview', 'cluster'].includes(shown()) ? { node: denied } : views[shown()]

function show () {
  const name = shown()
  for (const link of links) {
    if (link.hash !== `#${name}`) link.removeAttribute('aria-current')
    else link.setAttribute('aria-current', 'page')
  }
  // What is shown already keeps the focus.
  const { node } = shownView()
  if (place.firstChild !== node) place.replaceChildren(node)
  update()
}

/** Brings what is shown up to date. */
function update () {
  if (!info) return
  const parts = [shownView()]
  if (isInfoDenied) alerts.node.hidden = true
  else parts.push(alerts)
  if (info.number('cluster_nodes') > 0) parts.push(cluster)
  for (const part of parts) Promise.resolve(part.update?.(info, before, past)).catch(failed)
}

/** Polls the server once and updates the page. */
async function look () {
  const at = Date.now()
  const [answer] = await ask([['INFO', 'everything']])
  isInfoDenied = Boolean(denial(answer))
  if (answer instanceof Refusal && !isInfoDenied) throw answer
  write(denied, denial(answer))
  const now = new Info(isInfoDenied ? '' : toLenientText(answer), at)
  const isNew = info !== null && info.text('run_id') !== now.text('run_id')
  before = isNew ? null : info
  info = now
  choice.update(info)
  if (!isInfoDenied && (isNew || at - pastAt >= past.interval)) {
    pastAt = at
    past = await lastHour()
  }
  banner.hidden = true
  document.body.classList.remove('away')
  const uptime = info.number('uptime_in_seconds')
  write(byId('server'), isInfoDenied ? location.host : `${location.host}, version ${info.text('ringlane_version')}, up ${span(uptime)}`)
  // A server that is not ready looks for its cluster, unless it waits for other regions.
  links[1].hidden = !(info.number('cluster_nodes') > 0) && (readiness() === READY || info.number('region_links') > 0)
  show()
}

/** @param {unknown} error @returns {Promise<void>} */
async function failed (error) {
  if (error instanceof Failure && error.why === 'password') {
    await askForPassword()
    return look().catch(failed)
  }
  const text = error instanceof Error ? error.message : String(error)
  const isAway = error instanceof Failure && !denial(error)
  document.body.classList.toggle('away', isAway)
  const last = info ? ` The data shown is from ${clock(info.at)}.` : ''
  write(banner, isAway ? `No response: ${text}.${last} Trying again.` : text)
  banner.hidden = false
}

/** The reason why the server is not ready, or READY. */
const readiness = () => info?.text('readiness') || READY

/** Shows next to the name whether the data is live, and whether the server is ready for clients. */
function tell () {
  const [name, text] = isPaused ? ['paused', 'paused']
    : document.body.classList.contains('away') ? ['away', 'no response']
      : readiness() === READY ? ['live', 'live'] : ['unready', readiness()]
  const state = byId('state')
  state.className = name
  write(state, text)
}

async function loop () {
  for (;;) {
    const isResting = isPaused || document.hidden
    if (!isResting) await look().catch(failed)
    tell()
    await rest()
  }
}

/** Waits for the next poll, or until the tab's visibility changes. */
function rest () {
  return new Promise(resolve => {
    const timer = setTimeout(end, INTERVAL)
    function end () {
      clearTimeout(timer)
      document.removeEventListener('visibilitychange', end)
      resolve(undefined)
    }
    document.addEventListener('visibilitychange', end)
  })
}

const names = { overview: 'Overview', cluster: 'Cluster', keys: 'Keys', clients: 'Clients', slow: 'Slow commands', settings: 'Settings', command: 'Command', classes: 'Classes' }
listen([
  ...Object.entries(names).map(([name, does], index) => ({ key: String(index + 1), does, run: () => { location.hash = name } })),
  { key: '/', does: 'Find a key', run: () => { location.hash = 'keys'; show(); keys.pattern.focus() } },
  { key: ':', does: 'Type a command', run: () => { location.hash = 'command'; show(); /** @type {CommandLine} */ (views.command).input.focus() } },
  { key: 'p', does: 'Pause or resume updates', run: () => { isPaused = !isPaused; tell() } }
])
window.addEventListener('hashchange', show)
show()
loop()
