// The table of a query's results. Vectors, binary data and long values are summarized; the key's own view has them in full.
import {address} from "./address.js"
import {escape, fromText, quote, toText} from "./bytes.js"
import {html, useMemo} from "./dom.js"
import {count, plural, size} from "./figures.js"
import {Bytes, Table} from "./parts.js"

const maxColumns = 12
const maxValueBytes = 100
const maxHeadingBytes = 40
const maxBinaryBytes = 16 // longer binary values are shown by their size
const maxNumbers = 8      // longer arrays of numbers are shown by their length

// exactInteger is a reviver for JSON.parse that keeps the digits of large integers, in browsers that pass the source text.
const exactInteger = (_, value, context) =>
  Number.isInteger(value) && !Number.isSafeInteger(value) && /^-?\d+$/.test(context?.source) ? BigInt(context.source) : value

const isObject = value => typeof value === "object" && value !== null && !Array.isArray(value)

// briefJSON formats a JSON value, with its long arrays of numbers summarized.
function briefJSON(value) {
  if (isObject(value)) return `{${Object.entries(value).map(([name, member]) => `${JSON.stringify(name)}:${briefJSON(member)}`)}}`
  if (!Array.isArray(value)) return typeof value === "string" ? JSON.stringify(value) : String(value)
  return value.length > maxNumbers && value.every(Number.isFinite) ? `[${count(value.length)} numbers]` : `[${value.map(briefJSON)}]`
}

// members returns the names and values of a JSON document's top-level members, as bytes.
function members(bytes) {
  let root
  try {
    root = JSON.parse(toText(bytes), exactInteger)
  } catch {
    return [["$", bytes]]
  }
  return Object.entries(isObject(root) ? root : {$: root}).map(([name, value]) =>
    [fromText(name), fromText(typeof value === "string" ? value : briefJSON(value))])
}

// cellsOf returns a hit's values by column. The server returns a JSON document as the value of "$".
const cellsOf = (hit, index) =>
  new Map(hit.values.flatMap(([name, value]) => name === "$" && index.type !== "HASH" ? members(value) : [[name, value]]))

// Cell shows a value. field is its entry in the schema of an index on hashes, if it has one.
function Cell({value, field}) {
  const summary = text => html`<span class="more">${text}</span>`
  if (field?.type === "VECTOR") return summary(`vector, ${count(field.options.dim)}\u00a0×\u00a0${field.options.data_type}`)
  if (value.length > maxBinaryBytes && (value.includes("\0") || toText(value) === undefined)) return summary(`binary, ${size(value.length)}`)
  return html`<${Bytes} of=${value} most=${maxValueBytes} />`
}

// heading formats a column's name. It quotes the names whose spaces Table would interpret or drop.
function heading(name) {
  const start = name.slice(0, maxHeadingBytes)
  return (/^ | $|^$/.test(start) ? quote(start) : escape(start)) + (start === name ? "" : "…")
}

export function Documents({hits, index, db}) {
  const rows = useMemo(() => hits.map(hit => cellsOf(hit, index)), [hits])
  if (!hits.length) return null
  const json = index.type === "JSON"
  const fields = new Map((index.fields ?? []).map(field => [json ? field.identifier.replace(/^\$\./, "") : field.identifier, field]))
  const present = new Set(rows.flatMap(cells => [...cells.keys()]))
  const names = [...new Set([...fields.keys(), ...[...present].sort()])].filter(name => present.has(name)) // indexed fields first
  const columns = names.slice(0, maxColumns)
  const cell = (cells, name) => cells.get(name) == null ? ""
    : html`<${Cell} value=${String(cells.get(name))} field=${json ? undefined : fields.get(name)} />`
  return html`<${Table} caption="Results" heads=${["Key", ...columns.map(name => heading(name) + (fields.get(name)?.type === "NUMERIC" ? " " : ""))]}
      rows=${hits.map(({key}, i) => [html`<a href=${address(db, key)}><${Bytes} of=${key} /></a>`, ...columns.map(name => cell(rows[i], name))])} />
    ${names.length > maxColumns && html`<p class="quiet">${plural(names.length - maxColumns, "more field")} not shown. Open a key to see all
      of its fields.</p>`}`
}
