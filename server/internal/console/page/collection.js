// A paginated view of a hash, list, set, sorted set or stream, with editing of single elements.
import {one, pairs} from "./api.js"
import {fromText, glob} from "./bytes.js"
import {Conflict, editKey, useDraft} from "./conflict.js"
import {html, useEffect, useRef, useState} from "./dom.js"
import {Field, useField, ValueEditor} from "./editor.js"
import {plural} from "./figures.js"
import {Bytes, Fault, Sure, shortText, useAct} from "./parts.js"
import {useShared} from "./shared.js"

const portion = 100
const maxScanCount = 5000

// scanned returns a page loader that uses the cursor of HSCAN or SSCAN. It takes longer steps while few elements match.
const scanned = (command, toRows) => async (db, name, {cursor, count} = {cursor: "0", count: portion}, match) => {
  const [next, found] = await one([command, name, cursor, "MATCH", match || "*", "COUNT", count], db)
  const rows = toRows(found)
  const nextCount = rows.length < portion / 10 ? Math.min(2 * count, maxScanCount) : count
  return {rows, next: String(next) === "0" ? undefined : {cursor: String(next), count: nextCount}}
}

// ranged returns a page loader that uses an index.
const ranged = (command, toRows) => async (db, name, at = 0) => {
  const rows = toRows(await one(command(name, at, at + portion - 1), db), at)
  return {rows, next: rows.length === portion ? at + portion : undefined}
}

// For each type:
//   length, heads, rows   the length command, the column headings, and the page loader, whose cells are bytes
//   found                 the loader supports a pattern
//   shown                 the state in which a row exists as shown; see conflict.js
//   absent                the state in which the row does not exist yet, if rows are unique
//   edits, edit           the editable column, and the command that changes it
//   remove, add, fields   the commands that remove and add a row, and the labels of the latter's arguments
//   shifts                rows have no identity but their index, so a conflict concerns the whole key
export const collections = {
  hash: {
    length: "HLEN", one: "field", heads: ["Field", "Value"], found: true, rows: scanned("HSCAN", pairs),
    shown: (name, [field, value]) => ({read: ["HGET", name, field], value}),
    absent: (name, field) => ({read: ["HGET", name, field], value: null}),
    edits: 1, edit: (name, [field], value) => ["HSETEX", name, "KEEPTTL", "FIELDS", 1, field, value],
    remove: (name, [field]) => ["HDEL", name, field],
    fields: ["Field", "Value"], add: (name, field, value) => ["HSET", name, field, value],
  },
  list: {
    length: "LLEN", one: "element", heads: ["Index ", "Value"], shifts: true,
    rows: ranged((name, from, to) => ["LRANGE", name, from, to], (values, at) => values.map((value, i) => [String(at + i), value])),
    shown: (name, [index, value]) => ({read: ["LINDEX", name, index], value}),
    edits: 1, edit: (name, [index], value) => ["LSET", name, index, value],
    remove: (name, [, value]) => ["LREM", name, 1, value], // the server removes the element that LINDEX has read
    fields: ["Value to append"], add: (name, value) => ["RPUSH", name, value],
  },
  set: {
    length: "SCARD", one: "member", heads: ["Member"], found: true, rows: scanned("SSCAN", list => list.map(m => [m])),
    shown: (name, [member]) => ({read: ["SISMEMBER", name, member], value: 1}),
    absent: (name, member) => ({read: ["SISMEMBER", name, member], value: 0}),
    remove: (name, [member]) => ["SREM", name, member],
    fields: ["Member"], add: (name, member) => ["SADD", name, member],
  },
  zset: {
    length: "ZCARD", one: "member", heads: ["Score ", "Member"],
    rows: ranged((name, from, to) => ["ZRANGE", name, from, to, "WITHSCORES"],
      reply => pairs(reply).map(([member, score]) => [String(score), member])),
    shown: (name, [score, member]) => ({read: ["ZSCORE", name, member], value: score}),
    absent: (name, _, member) => ({read: ["ZSCORE", name, member], value: null}),
    edits: 0, edit: (name, [, member], score) => ["ZADD", name, score, member],
    remove: (name, [, member]) => ["ZREM", name, member],
    fields: ["Score", "Member"], add: (name, score, member) => ["ZADD", name, score, member],
  },
  stream: {
    length: "XLEN", one: "entry", many: "entries", heads: ["ID", "Fields"],
    rows: async (db, name, at = "+") => {
      const reply = await one(["XREVRANGE", name, at, "-", "COUNT", portion], db)
      return {rows: reply.map(([id, fields]) => [id, pairs(fields)]), next: reply.length === portion ? "(" + reply.at(-1)[0] : undefined}
    },
    shown: (name, [id]) => ({read: ["XRANGE", name, id, id], value: 1}),
    remove: (name, [id]) => ["XDEL", name, id],
    fields: ["Field", "Value"], add: (name, field, value) => ["XADD", name, "*", field, value],
  },
}

function Cell({of}) {
  if (!Array.isArray(of)) return html`<${Bytes} of=${of} most=${2000} />`
  return html`<dl class="entry">${of.map(([field, value]) => html`<div><dt><${Bytes} of=${field} /></dt><dd><${Bytes} of=${value}
    most=${2000} /></dd></div>`)}</dl>`
}

// nameOf returns the cell by which users know an element: not its index or its score.
const nameOf = (kind, row) => row[kind.heads.findIndex(h => !h.endsWith(" "))]

const idOf = (kind, row) => kind.shifts ? JSON.stringify(row) : nameOf(kind, row)

// linesOf returns the height of an element's input field. A single-line field would lose line breaks.
const linesOf = label => label === "Score" ? undefined : 3

// Add is the form for adding an element. add gets the bytes of the fields that labels names.
export function Add({labels, add, changed}) {
  const fields = [useField(), useField()].slice(0, labels.length)
  const [act, state] = useAct()
  useDraft(fields.some(f => f.text !== ""))
  const finish = async action => {
    if (!await act(action)) return
    for (const f of fields) f.clear()
    changed()
  }
  const send = event => {
    event.preventDefault()
    finish(() => add(fields.map(f => f.read())))
  }
  return html`<form class="line add" onSubmit=${send}>${fields.map((f, i) => html`<${Field} label=${labels[i]} field=${f}
    lines=${linesOf(labels[i])} />`)}
    <button disabled=${state.busy}>Add</button></form>
    <${Fault} of=${state.error} />
    ${state.error instanceof Conflict && html`<button type="button" onClick=${() => finish(() => {})}>Discard and reload</button>`}`
}

// useRows loads the rows that match a pattern, and as many again whenever loaded changes. more appends some.
function useRows(kind, db, name, match, loaded) {
  const [state, set] = useState({rows: []})
  const turn = useRef(0)
  const load = async (at, before, wanted) => {
    const mine = ++turn.current
    const rows = new Map(before.map(row => [idOf(kind, row), row])) // a scan may return an element twice
    set(s => ({...s, busy: true, error: undefined}))
    try {
      const length = await one([kind.length, name], db)
      do {
        const page = await kind.rows(db, name, at, match)
        if (turn.current !== mine) return
        for (const row of page.rows) rows.set(idOf(kind, row), row)
        at = page.next
      } while (at !== undefined && rows.size < wanted)
      set({rows: [...rows.values()], next: at, length, match})
    } catch (error) {
      if (turn.current === mine) set(s => ({...s, busy: false, error}))
    }
  }
  const step = match ? portion : 1
  useEffect(() => {
    load(undefined, [], Math.max(state.match === match ? state.rows.length : 0, step))
    return () => { turn.current++ }
  }, [match, loaded])
  return {...state, more: () => load(state.next, state.rows, state.rows.length + step)}
}

// withEdited returns the rows with the one that is being edited, as it was then, even if it has since been changed or removed.
function withEdited(kind, rows, edited) {
  if (!edited) return rows
  const at = rows.findIndex(row => idOf(kind, row) === idOf(kind, edited))
  return at < 0 ? [edited, ...rows] : rows.with(at, edited)
}

// Collection shows the elements of a key. changed must load the key again, and pass the result as loaded.
export function Collection({name, db, type, loaded, changed}) {
  const kind = collections[type]
  const {changes} = useShared()
  const [match, find] = useState("")
  const [selected, edit] = useState()
  const [act, removal] = useAct()
  const {rows, next, length, busy, error, more} = useRows(kind, db, name, match, loaded)
  const edited = changes && selected
  const search = event => {
    event.preventDefault()
    const typed = fromText(new FormData(event.target).get("match"))
    find(typed && glob(typed) === typed ? `*${typed}*` : typed)
  }
  const write = (command, seen) => editKey(db, command, {type, ...seen}, kind.shifts ? type : kind.one)
  const editor = (row, label) => html`<${ValueEditor} label=${label} lines=${linesOf(label)} seen=${kind.shown(name, row)}
    overwrites=${!kind.shifts} save=${(value, seen) => write(kind.edit(name, row, value), seen)} end=${() => { edit(); changed() }} />`
  const actions = row => html`
    ${kind.edit && html`<button type="button" disabled=${!!edited} onClick=${() => edit(row)}>Edit</button> `}
    <${Sure} item=${row} label="Delete" ask=${`Delete the ${kind.one} ${shortText(nameOf(kind, row))}?`} yes="Yes" busy=${removal.busy}
      act=${() => act(() => write(kind.remove(name, row), kind.shown(name, row)).finally(changed))} />`
  const tableRow = row => html`<tr key=${idOf(kind, row)}>
    ${kind.heads.map((head, i) => html`<td class=${head.endsWith(" ") ? "figure" : ""} data-head=${head.trim()}>${
      row === edited && i === kind.edits ? editor(row, head.trim()) : html`<${Cell} of=${row[i]} />`}</td>`)}
    ${changes && html`<td class="does">${row !== edited && actions(row)}</td>`}</tr>`
  const shown = withEdited(kind, rows, edited)
  return html`
    ${kind.found && (length > portion || match) && html`<form class="line" onSubmit=${search}><label class="grow">Find a ${kind.one}
      <input type="search" name="match" autocomplete="off" spellcheck=${false} /></label><button>Find</button></form>`}
    <${Fault} of=${error ?? removal.error} />
    ${length !== undefined && html`<p class="quiet" role="status">${busy && match ? "Scanning…"
      : plural(length, kind.one, kind.many) + (rows.length < length ? `, ${rows.length} shown` : "")}</p>`}
    ${shown.length > 0 && html`<div class="wide" tabindex="0" role="region" aria-label="Contents"><table class="members">
      <thead><tr>${kind.heads.map(h => html`<th scope="col"
        class=${h.endsWith(" ") ? "figure" : ""}>${h.trim()}</th>`)}${changes && html`<th><span
        class="unseen">Actions</span></th>`}</tr></thead>
      <tbody>${shown.map(tableRow)}</tbody>
    </table></div>`}
    ${next !== undefined && html`<button type="button" disabled=${busy} onClick=${more}>Show more</button>`}
    ${changes && html`<${Add} labels=${kind.fields} changed=${changed}
      add=${cells => write(kind.add(name, ...cells), kind.absent?.(name, ...cells))} />`}`
}
