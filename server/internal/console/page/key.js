// One key: its type, TTL and value.
import {one, readDigest, reason, Refused, run} from "./api.js"
import {Add, collections, Collection} from "./collection.js"
import {Drafts, editKey, maxShownBytes, useDraft, Value} from "./conflict.js"
import {html, useEffect, useRef, useState} from "./dom.js"
import {ValueEditor} from "./editor.js"
import {moment, size, span} from "./figures.js"
import {Bytes, Fault, Outcome, Sure, Waiting, shortText, useAct, useLoad} from "./parts.js"
import {share, shared, useShared} from "./shared.js"

const part = 16 << 10 // bytes shown of a longer string

const reloadAll = () => share({round: shared.round + 1})

function TTL({name, db, type, deadline, reload}) {
  const [seconds, enter] = useState("")
  const [act, state] = useAct()
  useDraft(seconds !== "")
  const change = (command, said) => act(async () => {
    if (deadline instanceof Refused) throw deadline
    await editKey(db, command, {type, read: ["PEXPIRETIME", name], value: deadline}, "TTL").finally(reload)
    enter("")
    return said
  })
  const set = event => {
    event.preventDefault()
    change(["EXPIRE", name, seconds], "Set.")
  }
  return html`<form class="line" onSubmit=${set}>
    <label class="short">TTL in seconds <input type="number" min="1" required value=${seconds}
      onInput=${e => enter(e.target.value)} /></label>
    <button disabled=${state.busy}>Set</button>
    ${deadline >= 0 && html`<button type="button" disabled=${state.busy} onClick=${() => change(["PERSIST", name])}>Remove TTL</button>`}
    <${Outcome} of=${state} /></form>`
}

// texts holds the read and write commands of the types that are edited as one text.
const texts = {
  string: {read: name => ["GET", name], write: (name, value) => ["SET", name, value, "KEEPTTL"]},
  "ReJSON-RL": {
    read: name => ["JSON.GET", name, "INDENT", "  ", "NEWLINE", "\n", "SPACE", " "],
    write: (name, value) => ["JSON.SET", name, "$", value],
  },
}

// loadText returns the length of a value, its bytes or only a prefix of a long value, and the state that an editor starts from.
async function loadText(db, type, name) {
  if (type === "string") {
    const length = await one(["STRLEN", name], db)
    if (length > maxShownBytes) return {length, bytes: await one(["GETRANGE", name, 0, part - 1], db)}
  }
  const read = texts[type].read(name), bytes = await one(read, db)
  if (bytes?.length > maxShownBytes) return {length: bytes.length, bytes: bytes.slice(0, part)}
  return {length: bytes?.length, bytes, seen: {type, read, value: bytes}}
}

function Text({name, db, type, text, changed}) {
  const {changes} = useShared()
  const [edited, edit] = useState() // the state that the editor was opened with
  const end = () => {
    edit()
    changed()
  }
  if (edited && changes) {
    return html`<${ValueEditor} label="Value" lines="10" seen=${edited} end=${end}
      save=${(value, seen) => editKey(db, texts[type].write(name, value), seen, "value")} />`
  }
  if (text instanceof Refused) return html`<${Fault} of=${text} />`
  if (text.bytes === null) return html`<p class="quiet">The key no longer exists.</p>`
  return html`<${Value} of=${text.bytes} />
    ${text.length > maxShownBytes ? html`<p
      class="quiet">These are the first ${size(part)} of ${size(text.length)}. Values of more than ${size(maxShownBytes)} cannot
      be edited here.</p>` : changes && html`<button type="button" class="main" onClick=${() => edit(text.seen)}>Edit</button>`}`
}

// typeNames holds display names for the types of Redis modules.
const typeNames = {"ReJSON-RL": "JSON", "MBbloom--": "Bloom filter", MBbloomCF: "cuckoo filter", "CMSk-TYPE": "count-min sketch", "TopK-TYPE": "top-k", "TDIS-TYPE": "t-digest"}

const kinds = {
  string: {fields: ["Value"], add: (name, value) => ["SET", name, value]},
  JSON: {fields: ["Value"], add: texts["ReJSON-RL"].write},
  ...collections,
}

// Create is the form that stores the first value of a new key.
function Create({name, db}) {
  const [type, choose] = useState("string")
  return html`<label class="short">Store as <select value=${type} onChange=${e => choose(e.target.value)}>
      ${Object.keys(kinds).map(k => html`<option value=${k}>${k}</option>`)}</select></label>
    <${Add} key=${type} labels=${kinds[type].fields} changed=${reloadAll}
      add=${cells => editKey(db, kinds[type].add(name, ...cells), {type: "none"})} />`
}

// loadKey reads the digest first, so that it covers no change that the page does not show.
async function loadKey(db, name) {
  const digest = await readDigest(name, db).catch(error => error)
  const [type, ttl, deadline, memory] = await run([["TYPE", name], ["PTTL", name], ["PEXPIRETIME", name], ["MEMORY", "USAGE", name]], db)
  if (type instanceof Refused) throw type
  return {type, digest, ttl, deadline, memory, text: texts[type] && await loadText(db, type, name).catch(error => error)}
}

// useKey loads a key. If its type changes or it disappears, the earlier result stays until no form has unsaved input.
function useKey(db, name, hasDrafts) {
  const {value, error, reload} = useLoad(() => loadKey(db, name), [name, db])
  const shown = useRef(value)
  if (!hasDrafts || value?.type === shown.current?.type) shown.current = value
  return {value: shown.current, latest: value, error, reload}
}

export function Key({name, db}) {
  const {changes} = useShared()
  const head = useRef(null)
  const [act, removal] = useAct()
  const [drafts, setDrafts] = useState(0)
  const countDrafts = useRef(change => setDrafts(n => n + change))
  useEffect(() => head.current.focus(), [])
  const {value, latest, error, reload} = useKey(db, name, drafts > 0)
  const unlink = seen => editKey(db, ["UNLINK", name], seen, "value").finally(reloadAll)
  const remove = () => act(async () => {
    if (value.digest instanceof Refused) throw value.digest
    await unlink({type: value.type, digest: value.digest})
  })
  const said = (what, write) => what instanceof Refused ? html`<span class="quiet">${reason(what)}</span>` : write(what)
  return html`<section class="key" aria-label="Key"><${Drafts.Provider} value=${countDrafts.current}>
    <p class="back"><a href="#keys">Back to all keys</a></p>
    <h2 tabindex="-1" ref=${head}><${Bytes} of=${name} most=${2000} /></h2>
    <${Fault} of=${error ?? removal.error} />
    ${!value ? !error && html`<${Waiting} />` : value.type === "none" ? html`<p>There is no such key.</p>
      ${changes && html`<${Create} name=${name} db=${db} />`}` : html`
      <dl class="facts">
        <div><dt>Type</dt><dd>${typeNames[value.type] ?? value.type}</dd></div>
        <div><dt>Size</dt><dd>${said(value.memory, m => m === null ? "–" : size(m))}</dd></div>
        <div><dt>TTL</dt><dd>${said(value.ttl,
          t => t < 0 ? "none" : `${span(t)}, until ${moment(Date.now() + Number(t))}`)}</dd></div>
      </dl>
      ${changes && html`<div class="line"><${TTL} name=${name} db=${db} type=${value.type} deadline=${value.deadline} reload=${reload} />
        <${Sure} item=${value.digest} label="Delete this key" ask=${`Delete ${shortText(name)}?`} yes="Yes, delete" busy=${removal.busy}
          act=${remove} />
        ${removal.error && html`<${Sure} item=${value.type} label="Delete it regardless" yes="Yes, regardless"
          ask=${`Delete ${shortText(name)}, including changes that you have not seen?`} act=${() => act(() => unlink({type: value.type}))} />`}
        </div>`}
      ${value.text ? html`<${Text} key=${value.type} name=${name} db=${db} type=${value.type} text=${value.text} changed=${reload} />`
        : collections[value.type] ? html`<${Collection} key=${value.type} name=${name} db=${db} type=${value.type} loaded=${latest}
          changed=${reload} />`
        : html`<p>Values of this type cannot be shown.</p>`}`}
  <//></section>`
}
