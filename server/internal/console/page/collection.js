// A paginated view of a hash, list, set, sorted set or stream, with editing of single elements.
import {one, pairs} from "./api.js"
import {fromText, glob} from "./bytes.js"
import {html, useEffect, useRef, useState} from "./dom.js"
import {Field, useField} from "./editor.js"
import {plural} from "./figures.js"
import {Bytes, Fault, Sure, shortText, useAct} from "./parts.js"
import {useShared} from "./shared.js"

const portion = 100

// scanned returns a page loader that uses the cursor of HSCAN or SSCAN.
const scanned = (command, row) => async (name, at, match) => {
  const reply = await one(command, name, at ?? "0", "MATCH", match || "*", "COUNT", portion)
  return {rows: row(reply[1]), next: String(reply[0]) === "0" ? undefined : String(reply[0])}
}

// ranged returns a page loader that uses an index.
const ranged = (command, row) => async (name, at = 0) => {
  const reply = await command(name, at, at + portion - 1)
  return {rows: reply.map((r, i) => row(r, at + i)), next: reply.length === portion ? at + portion : undefined}
}

// keepsEnd sets a field's value and preserves its TTL, which HSET would remove.
async function keepsEnd(name, field, value) {
  const [left] = await one("HPTTL", name, "FIELDS", 1, field)
  return left >= 0 ? one("HSETEX", name, "FXX", "KEEPTTL", "FIELDS", 1, field, value) : one("HSET", name, field, value)
}

// atIndex runs a script atomically if the list element at index still has the old value. Indexes can shift at any time.
async function atIndex(script, name, index, old, value) {
  const found = await one("EVAL", `if redis.call("LINDEX", KEYS[1], ARGV[1]) ~= ARGV[2] then return 0 end ${script} return 1`,
    1, name, index, old, value)
  if (!found) throw new Error("The list was changed by another client: reload it.")
}

const setAt = `redis.call("LSET", KEYS[1], ARGV[1], ARGV[3])`

// removeAt removes an element by index. Redis has no command for that, so the element is first replaced with a unique value.
const removeAt = (name, index, old) => atIndex(`${setAt} redis.call("LREM", KEYS[1], 1, ARGV[3])`, name, index, old,
  `deleted ${crypto.getRandomValues(new Uint32Array(4)).join("-")}`)

// For each type: the length command, the column headings, the page loader (cells are bytes), the editable column and its edit
// function, and the functions that remove and add a row, with the latter's fields. found means that the type supports a pattern
// search.
export const collections = {
  hash: {
    length: "HLEN", one: "field", heads: ["Field", "Value"], found: true, rows: scanned("HSCAN", pairs),
    edits: 1, edit: (name, [field], value) => keepsEnd(name, field, value), remove: (name, [field]) => one("HDEL", name, field),
    fields: ["Field", "Value"], add: (name, field, value) => one("HSET", name, field, value),
  },
  list: {
    length: "LLEN", one: "element", heads: ["Index ", "Value"],
    rows: ranged((name, from, to) => one("LRANGE", name, from, to), (value, i) => [String(i), value]),
    edits: 1, edit: (name, [i, old], value) => atIndex(setAt, name, i, old, value),
    remove: (name, [i, old]) => removeAt(name, i, old), fields: ["Value to append"], add: (name, value) => one("RPUSH", name, value),
  },
  set: {
    length: "SCARD", one: "member", heads: ["Member"], found: true, rows: scanned("SSCAN", list => list.map(m => [m])),
    remove: (name, [member]) => one("SREM", name, member), fields: ["Member"], add: (name, member) => one("SADD", name, member),
  },
  zset: {
    length: "ZCARD", one: "member", heads: ["Score ", "Member"],
    rows: ranged(async (name, from, to) => pairs(await one("ZRANGE", name, from, to, "WITHSCORES")), 
      ([member, score]) => [String(score), member]),
    edits: 0, edit: (name, [, member], score) => one("ZADD", name, "XX", score, member),
    remove: (name, [, member]) => one("ZREM", name, member),
    fields: ["Score", "Member"], add: (name, score, member) => one("ZADD", name, score, member),
  },
  stream: {
    length: "XLEN", one: "entry", many: "entries", heads: ["ID", "Fields"],
    rows: async (name, at = "+") => {
      const reply = await one("XREVRANGE", name, at, "-", "COUNT", portion)
      return {rows: reply.map(([id, fields]) => [id, pairs(fields)]), next: reply.length === portion ? "(" + reply.at(-1)[0] : undefined}
    },
    remove: (name, [id]) => one("XDEL", name, id), fields: ["Field", "Value"],
    add: (name, field, value) => one("XADD", name, "*", field, value),
  },
}

function Cell({of}) {
  if (!Array.isArray(of)) return html`<${Bytes} of=${of} most=${2000} />`
  return html`<dl class="entry">${of.map(([field, value]) => html`<div><dt><${Bytes} of=${field} /></dt><dd><${Bytes} of=${value}
    most=${2000} /></dd></div>`)}</dl>`
}

// nameOf returns the cell by which users know an element: not its index or its score.
const nameOf = (kind, row) => row[kind.heads.findIndex(h => !h.endsWith(" "))]

function Row({kind, row, heads, changed, name}) {
  const {changes} = useShared()
  const [edits, edit] = useState(false)
  const [act, state] = useAct()
  const does = async what => {
    if (!await act(what)) return
    edit(false)
    changed()
  }
  return html`<tr>${row.map((cell, i) => html`<td class=${heads[i].endsWith(" ") ? "figure" : ""}
    data-head=${heads[i].trim()}>${edits && i === kind.edits
      ? html`<${Edit} label=${heads[i].trim()} value=${cell} busy=${state.busy} end=${() => edit(false)}
        save=${news => does(() => kind.edit(name, row, news))} />`
      : html`<${Cell} of=${cell} />`}</td>`)}
    ${changes && html`<td class="does">${kind.edit && !edits && html`<button type="button" onClick=${() => edit(true)}>Edit</button> `}
      ${!edits && html`<${Sure} label="Delete" ask=${`Delete the ${kind.one} ${shortText(nameOf(kind, row))}?`} yes="Yes" busy=${state.busy}
        act=${() => does(() => kind.remove(name, row))} />`}
      <${Fault} of=${state.error} /></td>`}</tr>`
}

// linesOf returns the height of an element's input field. A single-line field would lose line breaks.
const linesOf = label => label === "Score" ? undefined : 3

function Edit({label, value, busy, save, end}) {
  const field = useField(value)
  const send = event => {
    event.preventDefault()
    save(field.read())
  }
  return html`<form class="edit" onSubmit=${send} onKeyDown=${e => e.key === "Escape" && end()}>
    <${Field} label=${label} field=${field} lines=${linesOf(label)} focus />
    <button class="main" disabled=${busy}>Save</button> <button type="button" onClick=${end}>Cancel</button></form>`
}

// Add is the form for adding an element. kind is one of collections, or any object with fields and add.
export function Add({kind, name, changed}) {
  const fields = [useField(), useField()].slice(0, kind.fields.length)
  const [act, state] = useAct()
  const send = async event => {
    event.preventDefault()
    if (!await act(() => kind.add(name, ...fields.map(f => f.read())))) return
    for (const f of fields) f.clear()
    changed()
  }
  return html`<form class="line add" onSubmit=${send}>${fields.map((f, i) => html`<${Field} label=${kind.fields[i]} field=${f}
    lines=${linesOf(kind.fields[i])} />`)}
    <button disabled=${state.busy}>Add</button><${Fault} of=${state.error} /></form>`
}

export function Collection({name, db, type, changed}) {
  const kind = collections[type]
  const {changes, round} = useShared()
  const [state, set] = useState({rows: []})
  const [match, find] = useState("")
  const turn = useRef(0)
  const load = async (at, before) => {
    const mine = ++turn.current
    set(s => ({...s, busy: true, error: undefined}))
    try {
      const [length, page] = await Promise.all([one(kind.length, name), kind.rows(name, at, match)])
      if (turn.current === mine) set({rows: [...before, ...page.rows], next: page.next, length})
    } catch (error) {
      if (turn.current === mine) set(s => ({...s, busy: false, error}))
    }
  }
  useEffect(() => {
    load(undefined, [])
    return () => { turn.current++ }
  }, [name, db, type, match, round])
  const again = () => {
    load(undefined, [])
    changed()
  }
  const search = event => {
    event.preventDefault()
    const typed = fromText(new FormData(event.target).get("match"))
    find(typed && glob(typed) === typed ? `*${typed}*` : typed)
  }
  const {rows, next, length, busy, error} = state
  return html`
    ${kind.found && length > portion && html`<form class="line" onSubmit=${search}><label class="grow">Find a ${kind.one}
      <input type="search" name="match" autocomplete="off" spellcheck=${false} /></label><button>Find</button></form>`}
    <${Fault} of=${error} />
    ${length !== undefined && html`<p
      class="quiet">${plural(length, kind.one, kind.many)}${rows.length < length && `, ${rows.length} shown`}</p>`}
    ${rows.length > 0 && html`<div class="wide" tabindex="0" role="region" aria-label="Contents"><table class="members">
      <thead><tr>${kind.heads.map(h => html`<th scope="col"
        class=${h.endsWith(" ") ? "figure" : ""}>${h.trim()}</th>`)}${changes && html`<th><span
        class="unseen">Actions</span></th>`}</tr></thead>
      <tbody>${rows.map(row => html`<${Row} key=${JSON.stringify(row)} kind=${kind} row=${row} heads=${kind.heads} name=${name}
        changed=${again} />`)}</tbody>
    </table></div>`}
    ${next !== undefined && html`<button type="button" disabled=${busy} onClick=${() => load(next, rows)}>Show more</button>`}
    ${changes && html`<${Add} kind=${kind} name=${name} changed=${again} />`}`
}
