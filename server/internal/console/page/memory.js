// Memory usage by category, by key prefix and by key.
import {info, one, Refused} from "./api.js"
import {Big} from "./big.js"
import {DatabaseSettings} from "./database.js"
import {html} from "./dom.js"
import {count, micros, size, span} from "./figures.js"
import {onEach} from "./nodes.js"
import {Fault, Table, Waiting, useLoad} from "./parts.js"
import {Prefixes} from "./prefixes.js"
import {hitRate, infoOfAll, parseParts} from "./totals.js"

// partsOf returns the bytes of each use of a node's memory, given its INFO.
function partsOf(fields) {
  const [used, data, live, cache, clients] = ["used_memory", "larder_front_data", "larder_front_live", "larder_cache", "mem_clients_normal"].map(name => Number(fields[name]))
  return {
    "Keys and values": live,
    "Reusable space from deleted and changed values": data - live,
    "Disk cache": cache,
    "Client buffers": clients,
    "Runtime, indexes and scripts": Math.max(used - data - cache - clients, 0),
  }
}

// parts returns the memory of this node, which the Overview shows too, and that of each responsive node.
async function parts() {
  const replies = await onEach(false, "INFO", "memory")
  const refused = replies.find(r => r.reply instanceof Refused)
  if (refused) throw refused.reply
  return {own: partsOf(info(await one(["INFO", "memory"]))), all: replies.map(r => partsOf(info(r.reply)))}
}

function Parts() {
  const {value, error} = useLoad(parts, [], 10000)
  if (!value) return error ? html`<${Fault} of=${error} />` : html`<${Waiting} />`
  const {own, all} = value, several = all.length > 1
  const names = Object.keys(own).sort((a, b) => own[b] - own[a])
  const sum = (nodes, uses) => nodes.flatMap(node => uses.map(use => node[use])).reduce((a, b) => a + b, 0)
  const row = (label, uses) => [html`<b>${size(sum([own], uses))}</b>`, `${(100 * sum([own], uses) / sum([own], names)).toFixed(1)}\u00a0%`,
    ...several ? [size(sum(all, uses))] : [], label]
  return html`<${Table} caption="Memory breakdown" heads=${["This node ", "Share ", ...several ? [`Sum of ${all.length} nodes `] : [], "Used by"]}
    rows=${[...names.map(name => row(name, [name])), row("Total", names)]} />`
}

// diskTier combines the nodes' metrics of reads from disk and of their stores.
async function diskTier() {
  const replies = await onEach(false, "INFO", "everything")
  const refused = replies.find(r => r.reply instanceof Refused)
  if (refused) throw refused.reply
  const nodes = replies.map(r => info(r.reply))
  const values = name => nodes.map(n => Number(n[name] ?? 0)) // nodes of earlier releases lack the fields
  const sum = name => values(name).reduce((all, v) => all + v, 0)
  const percent = share => `${(100 * share).toFixed(1)}\u00a0%`
  const [commands, reads, stored, garbage] = ["read_commands", "cold_reads", "store_checkpointed_bytes", "store_garbage_bytes"].map(sum)
  const rows = [
    [commands ? percent(Math.max(1 - sum("cold_read_commands") / commands, 0)) : "–", "Reads served from memory"],
    [reads ? micros(sum("cold_read_usec") / reads) : "–", "Mean latency of reads from disk"],
    [reads ? micros(Math.max(...values("cold_read_p99_usec"))) : "–", "p99 latency of reads from disk, on the slowest node"],
    [stored ? (sum("store_written_bytes") / stored).toFixed(1) : "–", "Write amplification, without the log"],
    [size(sum("store_live_bytes")), "Live data on disk"],
    [size(garbage), "Garbage on disk"],
  ]
  return {rows, nodeCount: nodes.length}
}

function DiskTier() {
  const {value, error} = useLoad(diskTier, [], 10000)
  if (!value) return error ? html`<${Fault} of=${error} />` : html`<${Waiting} />`
  return html`<${Table} caption="Memory and disk" heads=${[value.nodeCount > 1 ? `All ${value.nodeCount} nodes ` : "This node ", "Metric"]}
    rows=${value.rows.map(([v, name]) => [html`<b>${v}</b>`, name])} />`
}

// byDatabase groups lines of INFO dbstats. sum adds up one of their parts.
const byDatabase = lines => [...new Set(lines.map(d => d.db))].sort((a, b) => a - b).map(db => {
  const all = lines.filter(d => d.db === db)
  return {db, all, sum: part => all.reduce((total, d) => total + Number(d[part] ?? 0), 0)}
})

// databaseRows returns a table row for each database in the nodes' lines of INFO dbstats. Its size is that on the node that is nearest to its limit,
// or has most of it. The counters are those of all nodes.
function databaseRows(lines) {
  const fullness = d => Number(d.bytes) / (Number(d.max_bytes) || 1)
  return byDatabase(lines).map(({db, all, sum}) => {
    const d = all.toSorted((a, b) => b.full - a.full || fullness(b) - fullness(a))[0], limit = Number(d.max_bytes), rate = hitRate(sum("hits"), sum("misses"))
    return [html`<b>${db}</b>`, d.node ?? "this one", count(d.keys),
      (d.estimated === "1" ? "about " : "") + size(Number(d.bytes)),
      d.full === "1" ? html`<span class="bad">${size(limit)}, full</span>` : limit ? size(limit) : "none", d.policy, {1: "yes", 0: "no"}[d.redeliver] ?? "default",
      rate == null ? "–" : `${rate.toFixed(1)}\u00a0%`, count(sum("evicted_keys")), count(sum("expired_keys"))]
  })
}

// cacheRows returns a table row for each database that may evict, with the hit rates to expect at other sizes. Every replica counts
// the evicted bytes, so they are those of the node that has the most.
function cacheRows(lines) {
  return byDatabase(lines).filter(({all}) => all.some(d => "hits_lost_at_half" in d)).map(({db, all, sum}) => {
    const hits = sum("hits"), lookups = hits + sum("misses")
    const rate = change => lookups ? `${(100 * Math.min(Math.max((hits + change) / lookups, 0), 1)).toFixed(1)}\u00a0%` : "–"
    const evicted = Math.max(...all.map(d => Number(d.evicted_bytes ?? 0)))
    const idle = Math.max(...all.map(d => Number(d.evicted_idle_seconds ?? 0)))
    return [html`<b>${db}</b>`, rate(-sum("hits_lost_at_half")), html`<b>${rate(0)}</b>`, rate(sum("hits_gained_at_double")),
      size(evicted), evicted ? span(1000 * idle) : "–"]
  })
}

async function databases() {
  const lines = (await infoOfAll("dbstats")).flatMap(({node, fields}) =>
    Object.entries(fields).map(([field, line]) => ({...parseParts(line), db: Number(field.slice("dbstat_".length)), node})))
  return {rows: databaseRows(lines), caches: cacheRows(lines)}
}

function Databases() {
  const {value, error, reload} = useLoad(databases, [], 10000)
  if (!value) return error ? html`<${Fault} of=${error} />` : html`<${Waiting} />`
  return html`<${Table} caption="Databases" none="No database is in use." rows=${value.rows}
    heads=${["Database", "Fullest node", "Keys there ", "Size there ", "Limit ", "Policy", "Redelivery", "Hit ratio, all nodes ", "Evicted ", "Expired "]} />
    <${DatabaseSettings} changed=${reload} />
    ${value.caches.length > 0 && html`<h2>Would another size help?</h2>
      <${Table} caption="Hit ratio by size" rows=${value.caches}
        heads=${["Database", "At half the limit ", "Hit ratio ", "At twice the limit ", "Evicted size ", "Idle when evicted "]} />
      <p class="quiet">The estimates count since the nodes have started, or since <code>CONFIG RESETSTAT</code>. That for twice the limit is
        complete once the cache has evicted its own size.</p>`}`
}

export function Memory() {
  return html`<${Parts} />
    <h2>Databases</h2><${Databases} />
    <h2>Memory and disk</h2><${DiskTier} />
    <h2>Keys by prefix</h2><${Prefixes} />
    <h2>Big keys</h2><${Big} />`
}
