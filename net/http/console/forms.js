// Formats numbers and times. As in INFO, a kilobyte is 1024 bytes.

const SIZES = ['B', 'KB', 'MB', 'GB', 'TB', 'PB']

/**
 * Rounds to three significant digits.
 * @param {number} value
 */
function short (value) {
  const digits = value >= 100 || Number.isInteger(value) ? 0 : value >= 10 ? 1 : 2
  return value.toFixed(digits)
}

/** @param {number} value */
export function bytes (value) {
  let power = 0
  while (Math.abs(value) >= 1000 && power < SIZES.length - 1) {
    value /= 1024
    power++
  }
  return `${short(value)} ${SIZES[power]}`
}

/** @param {number} value */
export const bytesPerSecond = value => `${bytes(value)}/s`

/** @param {number} value */
export function count (value) {
  if (Math.abs(value) < 1e5) return Math.round(value).toLocaleString('en')
  if (Math.abs(value) < 1e6) return `${(value / 1e3).toFixed(0)}k`
  if (Math.abs(value) < 1e9) return `${short(value / 1e6)}M`
  return `${short(value / 1e9)}G`
}

/** @param {number} value */
export const exact = value => value.toLocaleString('en', { maximumFractionDigits: 2 })

/** @param {number} value */
export const perSecond = value => `${value > 0 && value < 10 ? short(value) : count(value)}/s`

/** @param {number} value a part of one */
export const percent = value => `${(value * 100).toFixed(value > 0.9995 || value === 0 ? 0 : 1)}%`

/** @param {number} value a compression ratio */
export const factor = value => `${value.toFixed(2)}×`

/** @param {number} value microseconds */
export function microseconds (value) {
  if (value < 1000) return `${short(value)} µs`
  if (value < 1e6) return `${short(value / 1e3)} ms`
  return `${short(value / 1e6)} s`
}

/** @param {number} value seconds */
export function span (value) {
  const parts = /** @type {[number, string][]} */ ([[86400, 'd'], [3600, 'h'], [60, 'min'], [1, 's']])
  const first = parts.findIndex(([length]) => value >= length)
  if (first === -1) return `${Math.max(0, Math.round(value))} s`
  const [length, unit] = parts[first]
  const whole = `${Math.floor(value / length)} ${unit}`
  const next = parts[first + 1]
  const rest = next && Math.floor((value % length) / next[0])
  return rest && value / length < 10 ? `${whole} ${rest} ${next[1]}` : whole
}

/** @param {number} moment milliseconds since 1970 */
export const clock = moment => new Date(moment).toLocaleTimeString('en-GB')
