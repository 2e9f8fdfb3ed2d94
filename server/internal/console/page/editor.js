// A text field for bytes. Bytes that a text field would change or hide are shown as redis-cli escapes, so that they survive editing.
import {escape, fromText, plain, toText, unescape} from "./bytes.js"
import {reason} from "./api.js"
import {EditFault, useDraft} from "./conflict.js"
import {html, useEffect, useRef, useState} from "./dom.js"
import {useAct} from "./parts.js"

const written = (bytes, escapes) => escapes ? escape(bytes) : toText(bytes)

// useField holds the field's input. read returns its bytes, and throws if an escape is invalid.
export function useField(bytes = "") {
  const [field, set] = useState(() => ({escapes: !plain(bytes), text: written(bytes, !plain(bytes))}))
  const read = () => field.escapes ? unescape(field.text) : fromText(field.text)
  return {...field, read, type: text => set(f => ({...f, text})), clear: () => set({escapes: false, text: ""}),
    turn: () => set(f => ({escapes: !f.escapes, text: written(read(), !f.escapes)}))}
}

export function Field({label, field, lines, focus, required}) {
  const place = useRef(null)
  useEffect(() => { if (focus) place.current.focus() }, [])
  let wrong, bytes = ""
  try {
    bytes = field.read()
  } catch (error) {
    wrong = error
  }
  useEffect(() => place.current.setCustomValidity(wrong ? wrong.message : ""), [wrong?.message])
  const props = {ref: place, value: field.text, required, spellcheck: false, autocapitalize: "off", autocomplete: "off", dir: "auto",
    "aria-invalid": !!wrong, onInput: e => field.type(e.target.value)}
  return html`<div class="field"><label>${label} ${lines ? html`<textarea rows=${lines} ...${props}></textarea>` : html`<input
    ...${props} />`}</label>
    <label class="tick"><input type="checkbox" checked=${field.escapes} disabled=${wrong || field.escapes && !plain(bytes)}
      onChange=${field.turn} />
      with escapes: <code>\\n</code>, <code>\\xff</code>, <code>\\\\</code></label>
    ${wrong && html`<p class="fault" role="alert">${reason(wrong)}</p>`}</div>`
}

// ValueEditor edits the value of the state seen (conflict.js). save gets the new bytes, and the state that they may replace: seen, or
// the one that a conflict has shown, unless overwrites is false.
export function ValueEditor({label, lines, seen, overwrites = true, save, end}) {
  const field = useField(seen.value)
  const [act, state] = useAct()
  useDraft(true)
  const replace = async expected => {
    if (await act(() => save(field.read(), expected))) end()
  }
  const submit = event => {
    event.preventDefault()
    replace(seen)
  }
  return html`<form class="edit" onSubmit=${submit} onKeyDown=${e => e.key === "Escape" && end()}>
    <${Field} label=${label} field=${field} lines=${lines} focus />
    <button class="main" disabled=${state.busy}>Save</button> <button type="button" onClick=${end}>Cancel</button>
    <${EditFault} of=${state.error} overwrite=${overwrites && replace} /></form>`
}
