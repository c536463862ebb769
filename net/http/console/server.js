// Talks to the server that the page came from, like any HTTP client. Commands go to /pipeline, and documents are
// fetched with GET. The credentials are kept for the lifetime of the tab.

import { fromBase64, toBytes, toText } from './bytes.js'

/** The maximum size of a response. A larger one is aborted, because the page could not show it. */
const ANSWER_BYTES_MAX = 16 << 20
const ANSWER_TIME_MAX = 15_000
const PASSWORD = 'ringlane password'
const USER = 'ringlane user'

/** The server's base URL, which a proxy may have given a prefix. */
const root = new URL('..', import.meta.url)

/** @typedef {'password' | 'refused' | 'away' | 'long'} Why */
/** @typedef {string | Uint8Array} Word */

/** A request failed. */
export class Failure extends Error {
  /** @param {Why} why @param {string} text @param {number} [status] */
  constructor (why, text, status = 0) {
    super(text)
    this.why = why
    this.status = status
  }
}

/** A command was answered with an error. */
export class Refusal extends Error {}

/**
 * The sentence to show if the error says that the user lacks a permission, and otherwise an empty string.
 * @param {unknown} error
 */
export const denial = error => error instanceof Error && error.message.startsWith('NOPERM ') ? `Your user may not see this. ${error.message}` : ''

export const credentials = {
  get areKnown () { return sessionStorage.getItem(PASSWORD) !== null },
  get name () { return sessionStorage.getItem(USER) ?? '' },
  /** @param {string} name @param {string} password */
  set (name, password) {
    sessionStorage.setItem(USER, name)
    sessionStorage.setItem(PASSWORD, password)
  },
  forgetPassword () { sessionStorage.removeItem(PASSWORD) }
}

/** A header holds bytes, and so does this string. @param {string} text */
const inHeader = text => String.fromCharCode(...toBytes(text))

/**
 * @param {string} path
 * @param {RequestInit & { headers?: Record<string, string> }} [options]
 */
async function request (path, options = {}) {
  /** @type {Record<string, string>} */
  const headers = { ...options.headers }
  const known = sessionStorage.getItem(PASSWORD)
  const { name } = credentials
  if (known !== null) headers.Authorization = name ? `Basic ${btoa(inHeader(`${name}:${known}`))}` : `Bearer ${inHeader(known)}`
  const signal = AbortSignal.timeout(ANSWER_TIME_MAX)
  let response, body
  try {
    // Without credentials the browser does not ask for the password by itself. The referrer shows the server that a
    // request with Basic credentials comes from its own page.
    response = await fetch(new URL(path, root), { ...options, headers, signal, credentials: 'omit', referrerPolicy: 'same-origin' })
    body = await read(response)
  } catch (error) {
    if (error instanceof Failure) throw error
    throw new Failure('away', signal.aborted ? `the request timed out after ${ANSWER_TIME_MAX / 1000} s` : 'the server cannot be reached')
  }
  if (response.ok) return body
  const text = problem(body) ?? `${response.status} ${response.statusText}`
  if (response.status === 401) throw new Failure('password', text, 401)
  // A proxy returns these statuses when the server is down.
  throw new Failure([502, 504].includes(response.status) ? 'away' : 'refused', text, response.status)
}

/** @param {Response} response */
async function read (response) {
  const reader = response.body?.getReader()
  const decoder = new TextDecoder()
  let text = ''
  let length = 0
  while (reader) {
    const { done, value } = await reader.read()
    if (done) break
    length += value.length
    if (length > ANSWER_BYTES_MAX) {
      reader.cancel().catch(() => {})
      throw new Failure('long', `the response is larger than ${ANSWER_BYTES_MAX >> 20} MB`)
    }
    text += decoder.decode(value, { stream: true })
  }
  return text + decoder.decode()
}

/** @param {string} body */
function problem (body) {
  try {
    const { detail } = JSON.parse(body)
    return typeof detail === 'string' ? detail : null
  } catch {
    return null
  }
}

/**
 * A document of the server, or null where there is none.
 * @param {string} path
 */
export async function document (path) {
  try {
    return JSON.parse(await request(path, { headers: { Accept: 'application/json' } }))
  } catch (error) {
    // The server treats an unknown path as an unknown command.
    if (error instanceof Failure && [400, 404, 405].includes(error.status)) return null
    throw error
  }
}

/** @typedef {{ result: any } | { error: string }} Answer */

/**
 * Runs commands, in one request where all of their words are text. Strings come as bytes.
 * @param {Word[][]} commands
 * @returns {Promise<any[]>} the result of each, or a `Refusal`
 */
export async function ask (commands) {
  const texts = commands.map(words => words.map(word => typeof word === 'string' ? word : toText(word)))
  const headers = { 'Upstash-Encoding': 'base64' }
  /** @type {Answer[]} */
  let answers
  if (texts.every(words => words.every(word => word !== null))) {
    answers = JSON.parse(await request('pipeline', { method: 'POST', body: JSON.stringify(texts), headers }))
  } else {
    answers = []
    for (const words of commands) {
      const path = words.map(inPath).join('/')
      try {
        answers.push(JSON.parse(await request(path, { method: 'POST', headers })))
      } catch (error) {
        if (!(error instanceof Failure && error.why === 'refused')) throw error
        answers.push({ error: error.message })
      }
    }
  }
  return answers.map(answer => 'error' in answer ? new Refusal(answer.error) : decoded(answer.result))
}

/**
 * Runs one command.
 * @param {Word[]} words
 */
export async function run (...words) {
  const [answer] = await ask([words])
  if (answer instanceof Refusal) throw answer
  return answer
}

/** @param {Word} word */
function inPath (word) {
  const bytes = typeof word === 'string' ? toBytes(word) : word
  const text = toText(bytes)
  if (text === '.' || text === '..') throw new Refusal('the console cannot send . or .. together with binary arguments: use redis-cli')
  return Array.from(bytes, byte => `%${byte.toString(16).padStart(2, '0')}`).join('')
}

/** @param {any} value @returns {any} */
function decoded (value) {
  if (Array.isArray(value)) return value.map(decoded)
  // The one string that does not come in base64.
  return typeof value === 'string' && value !== 'OK' ? fromBase64(value) : value
}
