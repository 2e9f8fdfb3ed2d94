// Slow commands, the most expensive commands, and hot keys.
import {info, one} from "./api.js"
import {html} from "./dom.js"
import {about, micros} from "./figures.js"
import {Fault, Table, Waiting, useLoad} from "./parts.js"
import {Hot} from "./hot.js"
import {Slow} from "./slow.js"

// byTime lists commands by the total time of their calls.
function byTime(fields) {
  const list = []
  for (const [field, text] of Object.entries(fields)) {
    if (!field.startsWith("cmdstat_")) continue
    const name = field.slice(8), read = t => Object.fromEntries((t ?? "").split(",").map(p => p.split("=")))
    const stat = read(text), latency = read(fields["latency_percentiles_usec_" + name])
    list.push({name: name.replace("|", " ").toUpperCase(), calls: Number(stat.calls), total: Number(stat.usec),
      each: Number(stat.usec_per_call), p99: latency.p99})
  }
  return list.sort((a, b) => b.total - a.total).slice(0, 15)
}

function Costly() {
  const {value, error} = useLoad(async () => byTime(info(await one("INFO", "commandstats", "latencystats"))), [], 10000)
  if (!value) return error ? html`<${Fault} of=${error} />` : html`<${Waiting} />`
  return html`<${Table} caption="Commands by total time" heads=${["Command", "Calls ", "Total ", "Mean ", "p99 "]}
    none="Nothing yet."
    rows=${value.map(c => [html`<code>${c.name}</code>`, about(c.calls), micros(c.total), micros(c.each),
      c.p99 === undefined ? "–" : micros(Number(c.p99))])} />`
}

export function Commands() {
  return html`<h2>Slow commands</h2><${Slow} />
    <h2>Commands by total time</h2><${Costly} />
    <h2>Hot keys</h2><${Hot} />`
}
