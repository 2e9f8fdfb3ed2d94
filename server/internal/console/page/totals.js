// Sums over the responsive nodes. A command counts on the node that runs it, so only the sum describes an application.
import {info, Refused} from "./api.js"
import {onEach} from "./nodes.js"

// infoOfAll returns the fields of INFO for each node that answers, with its address if there are several.
export async function infoOfAll(...sections) {
  const replies = await onEach(false, "INFO", ...sections)
  const answered = replies.filter(r => !(r.reply instanceof Refused))
  if (replies.length && !answered.length) throw replies[0].reply
  return answered.map(r => ({id: r.id, node: r.node, fields: info(r.reply)}))
}

// parseParts parses a value of the form name=value,name=value.
export const parseParts = (text = "") => Object.fromEntries(text.split(",").map(part => part.split("=")))

// sumOf adds up a field, which nodes of earlier releases may lack.
export const sumOf = (nodes, field) => nodes.reduce((sum, n) => sum + Number(n.fields[field] ?? 0), 0)

// hitRate returns a percentage, or null without lookups.
export const hitRate = (hits, misses) => hits + misses > 0 ? 100 * hits / (hits + misses) : null

const historyNames = ["commands", "hits", "misses"]
const sampleMillis = 10000, maxSamples = 360

// seen has each node's samples, and when they were fetched. A node keeps its history only in memory, so after a crash this is the
// only record of its traffic.
const seen = new Map()

// aged returns the samples of a series in an earlier record, padded so that they end at now.
function aged(record, name, now) {
  const missed = Math.min(Math.round((now - record.at) / sampleMillis), maxSamples)
  return [...record.series[name], ...Array(missed).fill(null)].slice(-maxSamples)
}

// sumHistories adds up the series of INFO history, including what it has seen earlier of nodes that have since failed or restarted.
// The newest samples of all nodes are less than one interval apart, so the lists are aligned at their ends, which needs no clocks.
export function sumHistories(nodes, now = performance.now()) {
  for (const {id, fields} of nodes) {
    const series = historyNames.map(name => {
      const text = fields[`history_${name}_per_sec`]
      const samples = text ? text.split(",").map(v => v === "" ? null : Number(v)) : []
      const earlier = seen.has(id) ? aged(seen.get(id), name, now) : []
      // While the node keeps running, it has all that was seen earlier. That may appear one sample longer, by the phase of the polls.
      const lost = earlier.length - samples.length
      return [name, lost > 1 ? [...earlier.slice(0, lost), ...samples] : samples]
    })
    seen.set(id, {at: now, series: Object.fromEntries(series)})
  }
  return Object.fromEntries(historyNames.map(name => {
    const lists = [...seen.values()].map(record => aged(record, name, now))
    const length = Math.max(0, ...lists.map(list => list.length))
    return [name, Array.from({length}, (_, i) => {
      const samples = lists.map(list => list.at(i - length)).filter(v => v != null)
      return samples.length ? samples.reduce((sum, v) => sum + v, 0) : null
    })]
  }))
}

// hasHistory reports whether the sums include the past of a node.
export const hasHistory = id => seen.has(id)
