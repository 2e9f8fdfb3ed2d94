// Sums over the responsive nodes. A command counts on the node that runs it, so only the sum describes an application.
import {info, Refused} from "./api.js"
import {onEach} from "./nodes.js"

// infoOfAll returns the fields of INFO for each node that answers, with its address if there are several.
export async function infoOfAll(...sections) {
  const replies = await onEach(false, "INFO", ...sections)
  const answered = replies.filter(r => !(r.reply instanceof Refused))
  if (replies.length && !answered.length) throw replies[0].reply
  return answered.map(r => ({node: r.node, fields: info(r.reply)}))
}

// parseParts parses a value of the form name=value,name=value.
export const parseParts = (text = "") => Object.fromEntries(text.split(",").map(part => part.split("=")))

// sumOf adds up a field, which nodes of earlier releases may lack.
export const sumOf = (nodes, field) => nodes.reduce((sum, n) => sum + Number(n.fields[field] ?? 0), 0)

// hitRate returns a percentage, or null without lookups.
export const hitRate = (hits, misses) => hits + misses > 0 ? 100 * hits / (hits + misses) : null

// sumHistories adds up a series of INFO history. The newest samples of all nodes are less than one interval apart, so the lists are
// aligned at their ends, which needs no clocks.
export function sumHistories(nodes, name) {
  const lists = nodes.map(n => n.fields[`history_${name}_per_sec`]).filter(Boolean).map(text => text.split(","))
  const length = Math.max(0, ...lists.map(list => list.length))
  return Array.from({length}, (_, i) => {
    const samples = lists.map(list => list.at(i - length)).filter(Boolean)
    return samples.length ? samples.reduce((sum, v) => sum + Number(v), 0) : null
  })
}
