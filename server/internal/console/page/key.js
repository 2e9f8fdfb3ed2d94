// One key: its type, TTL and value.
import {plain, toText} from "./bytes.js"
import {one, reason, Refused, run} from "./api.js"
import {Add, collections, Collection} from "./collection.js"
import {html, useEffect, useRef, useState} from "./dom.js"
import {Field, useField} from "./editor.js"
import {moment, size, span} from "./figures.js"
import {Bytes, Fault, Outcome, Sure, Waiting, shortText, useAct, useLoad} from "./parts.js"
import {share, shared, useShared} from "./shared.js"

const whole = 256 << 10 // the longest string, in bytes, that is shown in full and can be edited
const part = 16 << 10   // bytes shown of a longer string

function Ends({name, db, ttl, reload}) {
  const [seconds, type] = useState("")
  const [act, state] = useAct()
  const set = event => {
    event.preventDefault()
    act(async () => {
      const [done] = await run([["EXPIRE", name, seconds]], db)
      if (done instanceof Refused) throw done
      type("")
      reload()
      return done ? "Set." : "The key no longer exists."
    })
  }
  const keep = () => act(async () => {
    const [done] = await run([["PERSIST", name]], db)
    if (done instanceof Refused) throw done
    reload()
  })
  return html`<form class="line" onSubmit=${set}>
    <label class="short">TTL in seconds <input type="number" min="1" required value=${seconds}
      onInput=${e => type(e.target.value)} /></label>
    <button disabled=${state.busy}>Set</button>
    ${ttl >= 0 && html`<button type="button" disabled=${state.busy} onClick=${keep}>Remove TTL</button>`}
    <${Outcome} of=${state} /></form>`
}

// Value shows a string as multi-line text if possible, and escaped otherwise.
export const Value = ({of}) => html`<pre class="value" tabindex="0" aria-label="Value" dir="auto">${
  plain(of) ? toText(of) || html`<span class="quiet">(empty)</span>` : html`<${Bytes} of=${of} most=${whole} />`}</pre>`

// texts holds the read and write functions of the types that are edited as one text.
const texts = {
  string: {read: name => one("GET", name), write: (name, value) => one("SET", name, value, "XX", "KEEPTTL")},
  "ReJSON-RL": {read: name => one("JSON.GET", name, "INDENT", "  ", "NEWLINE", "\n", "SPACE", " "), write: (name, value) => one("JSON.SET", name, "$", value, "XX")},
}

// first returns the length of a value and its bytes, or only a prefix of a long value.
async function first(type, name) {
  if (type === "string") {
    const length = await one("STRLEN", name)
    if (length > whole) return {length, bytes: await one("GETRANGE", name, 0, part - 1)}
  }
  const bytes = await texts[type].read(name)
  return {length: bytes?.length, bytes: bytes?.length > whole ? bytes.slice(0, part) : bytes}
}

function Edit({name, type, value, end}) {
  const field = useField(value)
  const [act, state] = useAct()
  const save = async (event, anyway) => {
    event.preventDefault()
    const saved = await act(async () => {
      const news = field.read()
      if (!anyway && await texts[type].read(name) !== value) throw Object.assign(new Error("The value was changed by another client."), {other: true})
      if (await texts[type].write(name, news) === null) throw new Error("The key no longer exists.")
    })
    if (saved) end(true)
  }
  return html`<form class="edit" onSubmit=${save} onKeyDown=${e => e.key === "Escape" && end()}>
    <${Field} label="Value" field=${field} lines="10" focus />
    <button class="main" disabled=${state.busy}>Save</button> <button type="button" onClick=${() => end()}>Cancel</button>
    ${state.error?.other && html` <button type="button" class="danger" onClick=${e => save(e, true)}>Overwrite anyway</button>`}
    <${Fault} of=${state.error} /></form>`
}

function Text({name, db, type}) {
  const {changes} = useShared()
  const [edits, edit] = useState(false)
  const {value, error, reload} = useLoad(() => first(type, name), [name, db, type])
  if (error) return html`<${Fault} of=${error} />`
  if (!value) return html`<${Waiting} />`
  if (value.bytes === null) return html`<p class="quiet">The key no longer exists.</p>`
  const end = saved => {
    edit(false)
    if (saved) reload()
  }
  if (edits && changes) return html`<${Edit} name=${name} type=${type} value=${value.bytes} end=${end} />`
  return html`<${Value} of=${value.bytes} />
    ${value.length > whole ? html`<p
      class="quiet">These are the first ${size(part)} of ${size(value.length)}. Values of more than ${size(whole)} cannot
      be edited here.</p>` : changes && html`<button type="button" class="main" onClick=${() => edit(true)}>Edit</button>`}`
}

// typeNames holds display names for the types of Redis modules.
const typeNames = {"ReJSON-RL": "JSON", "MBbloom--": "Bloom filter", MBbloomCF: "cuckoo filter", "CMSk-TYPE": "count-min sketch", "TopK-TYPE": "top-k", "TDIS-TYPE": "t-digest"}

const kinds = {string: {fields: ["Value"], add: (name, value) => one("SET", name, value, "NX")},
  JSON: {fields: ["Value"], add: (name, value) => one("JSON.SET", name, "$", value, "NX")}, ...collections}

// Create is the form that stores the first value of a new key.
function Create({name, made}) {
  const [type, choose] = useState("string")
  return html`<label class="short">Store as <select value=${type} onChange=${e => choose(e.target.value)}>
      ${Object.keys(kinds).map(k => html`<option value=${k}>${k}</option>`)}</select></label>
    <${Add} key=${type} kind=${kinds[type]} name=${name} changed=${made} />`
}

export function Key({name, db}) {
  const {changes} = useShared()
  const head = useRef(null)
  const [act, removal] = useAct()
  useEffect(() => head.current.focus(), [])
  const {value, error, reload} = useLoad(async () => {
    const [type, ttl, memory] = await run([["TYPE", name], ["PTTL", name], ["MEMORY", "USAGE", name]], db)
    if (type instanceof Refused) throw type
    return {type, ttl, memory}
  }, [name, db])
  const remove = () => act(async () => {
    await one("UNLINK", name)
    share({round: shared.round + 1})
  })
  const said = (what, write) => what instanceof Refused ? html`<span class="quiet">${reason(what)}</span>` : write(what)
  return html`<section class="key" aria-label="Key">
    <p class="back"><a href="#keys">Back to all keys</a></p>
    <h2 tabindex="-1" ref=${head}><${Bytes} of=${name} most=${2000} /></h2>
    <${Fault} of=${error} />
    ${!value ? !error && html`<${Waiting} />` : value.type === "none" ? html`<p>There is no such key.</p>
      ${changes && html`<${Create} name=${name} made=${() => share({round: shared.round + 1})} />`}` : html`
      <dl class="facts">
        <div><dt>Type</dt><dd>${typeNames[value.type] ?? value.type}</dd></div>
        <div><dt>Size</dt><dd>${said(value.memory, m => m === null ? "–" : size(m))}</dd></div>
        <div><dt>TTL</dt><dd>${said(value.ttl,
          t => t < 0 ? "none" : `${span(t)}, until ${moment(Date.now() + Number(t))}`)}</dd></div>
      </dl>
      ${changes && html`<div class="line"><${Ends} name=${name} db=${db} ttl=${value.ttl} reload=${reload} />
        <${Sure} label="Delete this key" ask=${`Delete ${shortText(name)}?`} yes="Yes, delete" busy=${removal.busy} act=${remove} /><${Fault}
          of=${removal.error} /></div>`}
      ${texts[value.type] ? html`<${Text} name=${name} db=${db} type=${value.type} />`
        : collections[value.type] ? html`<${Collection} name=${name} db=${db} type=${value.type} changed=${reload} />`
        : html`<p>Values of this type cannot be shown.</p>`}`}
  </section>`
}
