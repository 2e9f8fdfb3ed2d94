// The search indexes, and the fields of the selected one.
import {address, encode, named} from "./address.js"
import {object, Refused, run} from "./api.js"
import {fromText} from "./bytes.js"
import {html, useState} from "./dom.js"
import {count, size} from "./figures.js"
import {Bytes, Fault, Table, Waiting, useLoad} from "./parts.js"
import {indexedDB, Query} from "./query.js"

const firstIndexes = 20  // indexes that are listed at first
const infoBatch = 100    // FT.INFO commands in one request
const maxPrefixes = 5    // prefixes that are shown for an index
const pollInterval = 3000 // milliseconds

const example = `FT.CREATE products ON HASH PREFIX 1 product: SCHEMA name TEXT color TAG price NUMERIC
HSET product:1 name "Wool scarf" color red price 25`

function parseField(reply) {
  const {identifier, attribute, type, flags = [], ...options} = object(reply)
  return {identifier, name: attribute, type, flags, options}
}

// parseInfo converts a reply of FT.INFO. If the command has failed, the result has only a name and an error.
function parseInfo(name, reply) {
  if (reply instanceof Refused) return {name, error: reply}
  const info = object(reply), definition = object(info.index_definition), errors = object(info["Index Errors"])
  const optional = text => text === "N/A" ? undefined : text
  return {
    name, type: definition.key_type, prefixes: definition.prefixes, fields: info.attributes.map(parseField), documents: info.num_docs,
    building: info.indexing > 0, built: Number(info.percent_indexed), memory: info.larder_memory_bytes, disk: info.larder_disk_bytes,
    failures: info.hash_indexing_failures, lastError: optional(errors["last indexing error"]),
    lastErrorKey: optional(errors["last indexing error key"]),
  }
}

// loadIndexes describes the first limit indexes, and the selected one, which defaults to the first. Any node answers for the cluster.
async function loadIndexes(limit, selectedName) {
  const [list] = await run([["FT._LIST"]], indexedDB)
  const listError = list instanceof Refused ? list : undefined
  const names = listError ? [] : list.sort()
  const wanted = names.slice(0, limit)
  if (selectedName !== undefined && !wanted.includes(selectedName)) wanted.push(selectedName)
  const indexes = []
  for (let i = 0; i < wanted.length; i += infoBatch) {
    const batch = wanted.slice(i, i + infoBatch)
    const replies = await run(batch.map(name => ["FT.INFO", name]), indexedDB)
    indexes.push(...batch.map((name, j) => parseInfo(name, replies[j])))
  }
  const listed = indexes.filter(index => names.includes(index.name) || !index.error)
  return {listError, listed, remaining: names.length - listed.length, selected: indexes.find(index => index.name === (selectedName ?? names[0]))}
}

function Prefixes({of}) {
  if (!of.length || of.includes("")) return "all keys"
  return html`${of.slice(0, maxPrefixes).map((prefix, i) => html`${i > 0 && ", "}<${Bytes} of=${prefix} most=${40} />`)}${
    of.length > maxPrefixes && ` and ${count(of.length - maxPrefixes)} more`}`
}

function indexRow(index, selected) {
  const link = html`<a href=${"#search/" + encode(index.name)} aria-current=${selected ? "true" : undefined}><${Bytes} of=${index.name} /></a>`
  if (index.error) return [link, "", "", "", "unknown", "", "", ""]
  const state = index.building ? html`<progress value=${index.built} aria-label="Build progress"></progress> ${
    Math.floor(100 * index.built)}\u00a0%` : "ready"
  return [link, index.type, html`<${Prefixes} of=${index.prefixes} />`, count(index.documents), state,
    html`<span class=${index.failures > 0 ? "bad" : ""}>${count(index.failures)}</span>`, size(index.memory), size(index.disk)]
}

// LastFailure shows why a document was not indexed. The server omits the failures of keys that the user may not read.
function LastFailure({index: {name, lastError, lastErrorKey}}) {
  return html`<p class="failure"><span class="bad">Last failure in <${Bytes} of=${name} />:</span> ${lastErrorKey !== undefined &&
    html`<a href=${address(indexedDB, lastErrorKey)}><${Bytes} of=${lastErrorKey} /></a>: `}<${Bytes} of=${lastError} most=${300} /></p>`
}

function Fields({index}) {
  const options = field => [...Object.entries(field.options).map(([name, value]) => `${name} ${value === "" ? '""' : value}`),
    ...field.flags].join(", ")
  return html`<${Table} caption="Fields" heads=${["Field", "Type", index.type === "JSON" ? "Path" : "Hash field", "Options"]}
    rows=${index.fields.map(field => [html`<${Bytes} of=${field.name} />`, field.type, html`<${Bytes} of=${field.identifier} />`,
      options(field) && html`<${Bytes} of=${options(field)} most=${300} />`])} />`
}

const NoIndexes = () => html`<p>There are no search indexes. An index covers the hashes or JSON documents whose keys have a prefix, and
    is updated with every write.</p>
  <p>To try one, switch changes on and run these commands in the <a href="#shell">command line</a>:</p>
  <pre class="value" tabindex="0" aria-label="Example">${example}</pre>`

// IndexByName selects an index without the list, which needs a permission of its own.
function IndexByName() {
  const select = event => {
    event.preventDefault()
    location.hash = "search/" + encode(fromText(new FormData(event.target).get("index")))
  }
  return html`<form class="line" onSubmit=${select}><label>Index name <input name="index" required autocomplete="off" autocapitalize="off"
    spellcheck=${false} /></label><button>Open</button></form>`
}

export function Search({path: [indexPart, ...queryPath]}) {
  const [limit, setLimit] = useState(firstIndexes)
  const name = indexPart === undefined ? undefined : named(indexPart)
  const {value, previous, error} = useLoad(() => loadIndexes(limit, name), [limit, name], pollInterval)
  if (!value && !previous) return error ? html`<${Fault} of=${error} />` : html`<${Waiting} />`
  const {listError, listed, remaining, selected} = value ?? previous
  if (!listError && !selected) return html`<${Fault} of=${error} /><${NoIndexes} />`
  const current = selected && (name === undefined || name === selected.name)
  // A user who may not run FT.INFO may still be allowed to search.
  const exists = current && !/^unknown index name/i.test(selected.error?.message)
  return html`<div class="search"><${Fault} of=${error ?? listError} />
    ${listError && html`<${IndexByName} />`}
    ${listed.length > 0 && html`<${Table} caption="Indexes" rows=${listed.map(index => indexRow(index, index === selected))}
      heads=${["Index", "Type", "Prefixes", "Documents ", "State", "Failures ", "Memory ", "Disk "]} />`}
    ${remaining > 0 && html`<button type="button" onClick=${() => setLimit(limit + infoBatch)}>Show more: ${count(remaining)} remaining</button>`}
    ${listed.filter(index => index.lastError).map(index => html`<${LastFailure} index=${index} />`)}
    ${current && html`<section key=${selected.name}><h2>Index <${Bytes} of=${selected.name} /></h2>
      ${selected.error ? html`<${Fault} of=${selected.error} />` : html`<${Fields} index=${selected} />`}
      ${exists && html`<${Query} index=${selected} path=${queryPath} />`}</section>`}</div>`
}
