// Prompts for a user name and a password, when the server requires them or someone wants to change the user.

import { byId, write } from './elements.js'
import { credentials } from './server.js'

const dialog = /** @type {HTMLDialogElement} */ (byId('password'))
const form = /** @type {HTMLFormElement} */ (dialog.querySelector('form'))
const [name, password] = dialog.querySelectorAll('input')
const fault = /** @type {HTMLElement} */ (dialog.querySelector('.fault'))
const cancel = byId('keep-user')
const button = byId('user')

/** The prompt that the server has caused, while it is open. @type {Promise<void> | null} */
let required = null
let resume = () => {}

/**
 * Waits until credentials have been entered.
 * @returns {Promise<void>}
 */
export function askForPassword () {
  required ??= new Promise(resolve => {
    resume = resolve
    const reason = credentials.name ? 'The name or password is incorrect, or the user is disabled.' : 'The password is incorrect.'
    // A stored password must have been rejected.
    open(credentials.areKnown ? reason : '', false)
    credentials.forgetPassword()
  })
  return required
}

/** @param {string} reason @param {boolean} isOptional */
function open (reason, isOptional) {
  write(fault, reason)
  name.value = credentials.name
  password.value = ''
  cancel.hidden = !isOptional
  if (!dialog.open) dialog.showModal()
}

form.addEventListener('submit', event => {
  event.preventDefault()
  const isSameUser = required && name.value === credentials.name
  credentials.set(name.value, password.value)
  // Nothing that the previous user has loaded stays on the page.
  if (!isSameUser) return location.reload()
  required = null
  dialog.close()
  resume()
})

// Without a password there is nothing to go back to.
dialog.addEventListener('cancel', event => { if (required) event.preventDefault() })
cancel.addEventListener('click', () => dialog.close())
button.addEventListener('click', () => open('', !required))
write(button, credentials.areKnown && credentials.name ? credentials.name : 'User')
