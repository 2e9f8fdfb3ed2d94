// A query on a search index. The query is part of the URL fragment, so that the browser's Back button returns from a key to the results.
import {encode, named} from "./address.js"
import {object, Refused, timed} from "./api.js"
import {escape, fromText, split, toText} from "./bytes.js"
import {Documents} from "./documents.js"
import {html, useEffect, useState} from "./dom.js"
import {count, micros, plural} from "./figures.js"
import {Bytes, Fault, Waiting, useLoad} from "./parts.js"

export const indexedDB = 0 // the only database that has indexes

const pageSize = 20
const errorContext = 60 // bytes of the query that are shown on each side of an error

// parsePath reads a request from the parts of the fragment that follow the index's name. All strings in a request are bytes.
function parsePath(path) {
  const [query = "", sortBy = "", order = "", params = "", offset = ""] = path.map(named)
  return {query, sortBy, order: order === "DESC" ? "DESC" : "ASC", params, offset: /^\d{1,9}$/.test(offset) ? Number(offset) : 0}
}

const fragment = (index, {query, sortBy, order, params, offset}) =>
  "#search/" + [index.name, query, sortBy, order, params, String(offset)].map(encode).join("/")

const asText = bytes => toText(bytes) ?? escape(bytes)

function searchCommand(index, {query, sortBy, order, params, offset}) {
  const args = split(asText(params))
  if (!args || args.length % 2) throw new Error("Parameters must be pairs of a name and a value, quoted as in the command line.")
  return ["FT.SEARCH", index.name, /[^ \t]/.test(query) ? query : "*", ...sortBy ? ["SORTBY", sortBy, order] : [],
    ...args.length ? ["PARAMS", args.length, ...args] : [], "LIMIT", offset, pageSize, "DIALECT", 2]
}

// search returns a page of results. If the documents exceed the console's limit for replies, it returns only their keys.
async function search(index, request) {
  const command = searchCommand(index, request)
  let {reply, took} = await timed(command, indexedDB)
  const keysOnly = reply instanceof Refused && reply.message.startsWith("CONSOLE the reply is too long")
  if (keysOnly) ({reply, took} = await timed([...command, "NOCONTENT"], indexedDB))
  if (reply instanceof Refused) throw reply
  const {total_results: total, results} = object(reply)
  const hits = results.map(object).map(hit => ({key: hit.id, values: hit.extra_attributes ?? []}))
  return {total: Number(total), hits, took, keysOnly, offset: request.offset}
}

// QueryError shows an error. If the error has an offset, it also shows the query with that position marked.
function QueryError({error, query}) {
  const match = / at offset (\d+) near /.exec(error.message)
  if (!match) return html`<${Fault} of=${error} />`
  const offset = Number(match[1]), start = Math.max(offset - errorContext, 0)
  const [character] = /^[\xc0-\xff][\x80-\xbf]*|^[^]?/.exec(query.slice(offset))
  const end = offset + character.length
  const part = bytes => bytes && html`<${Bytes} of=${bytes} most=${Infinity} />`
  return html`<${Fault} of=${error} /><pre class="value" aria-label="Position of the error">${start > 0 && "… "}${
    part(query.slice(start, offset))}<mark>${part(character) || " "}</mark>${part(query.slice(end, end + errorContext))}${
    query.length > end + errorContext && " …"}</pre>`
}

function Results({index, page: {total, hits, took, keysOnly, offset}, turnTo}) {
  const paged = offset > 0 || total > pageSize
  return html`<div class="line">
      <p role="status">${plural(total, "result")} in ${micros(1000 * took)}.${
        paged && hits.length > 0 && ` Showing ${count(offset + 1)} to ${count(offset + hits.length)}.`}</p>
      ${paged && html`<button type="button" disabled=${offset === 0} onClick=${() => turnTo(Math.max(offset - pageSize, 0))}>Previous</button>
        <button type="button" disabled=${offset + pageSize >= total} onClick=${() => turnTo(offset + pageSize)}>Next</button>`}</div>
    ${index.building && html`<p class="quiet">The index is still being built, so results may be missing.</p>`}
    ${keysOnly && html`<p class="quiet">These documents are too large to load together, so only their keys are shown.</p>`}
    <${Documents} hits=${hits} index=${index} db=${indexedDB} />`
}

export function Query({index, path}) {
  const request = parsePath(path), target = fragment(index, request)
  const initial = () => ({...request, query: asText(request.query), params: asText(request.params)})
  const [form, setForm] = useState(initial)
  useEffect(() => setForm(initial()), [target])
  const {value, previous, error, reload} = useLoad(() => search(index, request), [target])
  const page = value ?? previous // the buttons stay in place, and keep the focus, while the next page loads
  const submit = event => {
    event.preventDefault()
    const next = fragment(index, {...form, query: fromText(form.query), params: fromText(form.params), offset: 0})
    if (next === target) reload()
    else location.hash = next
  }
  const bind = name => ({value: form[name], onInput: ({target: {value}}) => setForm(old => ({...old, [name]: value}))})
  const verbatim = {autocomplete: "off", autocapitalize: "off", autocorrect: "off", spellcheck: false}
  const sortable = (index.fields ?? []).filter(field => field.type !== "VECTOR").map(field => field.name)
  return html`<form class="line" onSubmit=${submit} aria-label="Query">
      <label class="query">Query <small>dialect 2</small> <input ...${bind("query")} ...${verbatim} placeholder="*" enterkeyhint="search" /></label>
      <label class="grow">Parameters <input ...${bind("params")} ...${verbatim} placeholder="name value …" /></label>
      <label class="short">Sort by <select ...${bind("sortBy")}><option value="">relevance</option>${
        sortable.map(name => html`<option value=${name}>${escape(name)}</option>`)}</select></label>
      <label>Order <select ...${bind("order")} disabled=${!form.sortBy}><option value="ASC">ascending</option>
        <option value="DESC">descending</option></select></label>
      <button class="main">Run</button></form>
    <div aria-busy=${!value && !error}>${error ? html`<${QueryError} error=${error} query=${request.query} />` : !page ? html`<${Waiting} />`
      : html`<${Results} index=${index} page=${page} turnTo=${offset => { location.hash = fragment(index, {...request, offset}) }} />`}</div>`
}
