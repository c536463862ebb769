// Converts keys and values, which are bytes, into readable text of a bounded length.

const strict = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })
const lenient = new TextDecoder('utf-8', { ignoreBOM: true })
const encoder = new TextEncoder()

/** Control characters, and characters that reorder or hide the text around them. */
const UNSEEN = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu
const UNSEEN_IN_LINES = /(?![\n\t])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu

/** @param {string} text */
export const toBytes = text => encoder.encode(text)

/**
 * Decodes UTF-8, or returns null if the bytes are not valid UTF-8.
 * @param {Uint8Array} bytes
 */
export function toText (bytes) {
  try {
    return strict.decode(bytes)
  } catch {
    return null
  }
}

/** @param {string} one */
function escape (one) {
  const known = { '\n': '\\n', '\r': '\\r', '\t': '\\t' }[one]
  return known ?? `\\u{${(one.codePointAt(0) ?? 0).toString(16)}}`
}

/**
 * Text for display. Invisible characters are escaped, and long text is truncated.
 * @param {Uint8Array | string} value
 * @param {number} [lengthMax] in characters
 * @param {boolean} [inLines] line breaks stay
 */
export function readable (value, lengthMax = 200, inLines = false) {
  // No character takes more than 4 bytes.
  const piece = typeof value === 'string' ? value.slice(0, lengthMax + 1) : value.subarray(0, lengthMax * 4 + 4)
  const whole = piece.length === value.length
  let text
  if (typeof piece === 'string') text = piece
  else {
    text = toText(piece)
    // The cut may have gone through a character.
    for (let less = 1; text === null && !whole && less < 4; less++) text = toText(piece.subarray(0, -less))
    if (text === null) return spelled(piece, lengthMax, whole)
  }
  const characters = Array.from(text.slice(0, lengthMax * 2)).slice(0, lengthMax).join('')
  const isCut = !whole || characters.length < text.length
  return characters.replace(inLines ? UNSEEN_IN_LINES : UNSEEN, escape) + (isCut ? '…' : '')
}

/**
 * Works like `readable`, but shows an empty name as `""`.
 * @param {Uint8Array} name
 * @param {number} lengthMax
 */
export const readableName = (name, lengthMax) => readable(name, lengthMax) || '""'

/**
 * Escapes binary data as redis-cli does.
 * @param {Uint8Array} bytes
 * @param {number} lengthMax
 * @param {boolean} whole
 */
function spelled (bytes, lengthMax, whole) {
  let text = ''
  for (const byte of bytes) {
    if (text.length >= lengthMax) return text + '…'
    text += byte >= 0x20 && byte < 0x7f && byte !== 0x5c
      ? String.fromCharCode(byte)
      : `\\x${byte.toString(16).padStart(2, '0')}`
  }
  return whole ? text : text + '…'
}

/** The inverse of `spelled`. Text without escapes is unchanged. @param {string} text */
export function fromSpelled (text) {
  const parts = text.split(/(\\x[0-9a-fA-F]{2})/)
  const bytes = parts.flatMap((part, index) => index % 2 ? [parseInt(part.slice(2), 16)] : [...toBytes(part)])
  return Uint8Array.from(bytes)
}

/** @param {string} base64 */
export function fromBase64 (base64) {
  const binary = atob(base64)
  const bytes = new Uint8Array(binary.length)
  for (let index = 0; index < binary.length; index++) bytes[index] = binary.charCodeAt(index)
  return bytes
}

/** @param {Uint8Array} bytes */
export const toLenientText = bytes => lenient.decode(bytes)
