// Edits of keys, and their conflicts with other clients. Every edit names the state that the user saw, and the server writes only if
// the key still has it. A state is {type, read, value}: the key's type, and optionally a command that reads the edited part, with its
// reply. An array counts as its length. {type, digest} names the whole value.
import {edit, Refused, run} from "./api.js"
import {plain, toText} from "./bytes.js"
import {createContext, html, useContext, useEffect} from "./dom.js"
import {Bytes, Fault} from "./parts.js"

export const maxShownBytes = 256 << 10 // the longest value that is shown in full and can be edited

// Conflict is the error of an edit whose key has changed. current is the edited part's state, if that part still exists.
export class Conflict extends Error {
  constructor(text, current) {
    super(text)
    this.current = current
  }
}

// explain reads the key again, and describes how it differs from seen.
async function explain(db, key, seen, part) {
  const [type, value] = await run([["TYPE", key], ...seen.read ? [seen.read] : []], db)
  if (seen.type === "none") return new Conflict("Another client has just created this key.")
  if (type === "none") return new Conflict("The key no longer exists.")
  if (type !== seen.type) return new Conflict("Another client has replaced the key with one of another type.")
  const isAbsent = v => v === null || v === 0 || Array.isArray(v) && !v.length
  if (isAbsent(seen.value)) return new Conflict(`The ${part} already exists.`)
  if (isAbsent(value) && part !== "list") return new Conflict(`The ${part} no longer exists.`)
  return new Conflict(`The ${part} was changed by another client.`, typeof value === "string" ? {...seen, value} : undefined)
}

// editKey runs a write if its key has the state seen, and otherwise throws a Conflict. part names what seen.read returns.
export async function editKey(db, command, seen, part) {
  try {
    return await edit(command, seen, db)
  } catch (error) {
    throw error instanceof Refused && error.message.startsWith("CONFLICT") ? await explain(db, command[1], seen, part) : error
  }
}

// Value shows a string as multi-line text if possible, and escaped otherwise.
export const Value = ({of, label = "Value"}) => html`<pre class="value" tabindex="0" aria-label=${label} dir="auto">${
  plain(of) && of.length <= maxShownBytes ? toText(of) || html`<span class="quiet">(empty)</span>`
    : html`<${Bytes} of=${of} most=${maxShownBytes} />`}</pre>`

// EditFault shows the error of an edit. After a conflict it shows the current value, which overwrite, if given, can then replace.
export function EditFault({of, overwrite}) {
  const current = overwrite && of?.current
  return html`<${Fault} of=${of} />${current && html`<div class="conflict"><p>It is now:</p>
    <${Value} of=${current.value} label="Current value" />
    <button type="button" class="danger" onClick=${() => overwrite(current)}>Overwrite this value</button></div>`}`
}

// Drafts has a function that changes the number of forms with unsaved input. While there are any, a reload must not remove them.
export const Drafts = createContext(() => {})

export function useDraft(hasInput) {
  const count = useContext(Drafts)
  useEffect(() => {
    if (!hasInput) return
    count(1)
    return () => count(-1)
  }, [hasInput])
}
