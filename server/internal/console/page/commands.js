// Slow requests and their causes, the most expensive commands, and hot keys.
import {html} from "./dom.js"
import {about, micros} from "./figures.js"
import {Fault, Table, Waiting, useLoad} from "./parts.js"
import {Hot} from "./hot.js"
import {Slow} from "./slow.js"
import {Tasks} from "./tasks.js"
import {infoOfAll, parseParts} from "./totals.js"
import {Diagnosis} from "./waits.js"

// byTime lists commands by the total time of their calls on all nodes.
function byTime(nodes) {
  const commands = new Map()
  for (const {fields} of nodes) {
    for (const [field, text] of Object.entries(fields)) {
      if (!field.startsWith("cmdstat_")) continue
      const name = field.slice("cmdstat_".length)
      const stat = parseParts(text), {p99} = parseParts(fields["latency_percentiles_usec_" + name])
      const sum = commands.get(name) ?? {name: name.replace("|", " ").toUpperCase(), calls: 0, total: 0}
      sum.calls += Number(stat.calls)
      sum.total += Number(stat.usec)
      if (p99 !== undefined) sum.p99 = Math.max(sum.p99 ?? 0, Number(p99))
      commands.set(name, sum)
    }
  }
  return [...commands.values()].sort((a, b) => b.total - a.total).slice(0, 15)
}

function Costly() {
  const {value: nodes, error} = useLoad(() => infoOfAll("commandstats", "latencystats"), [], 10000)
  if (!nodes) return error ? html`<${Fault} of=${error} />` : html`<${Waiting} />`
  return html`${nodes.length > 1 && html`<p class="quiet">Sum of ${nodes.length} nodes. p99 is that of the slowest node.</p>`}
    <${Table} caption="Commands by total time" heads=${["Command", "Calls ", "Total ", "Mean ", "p99 "]} none="Nothing yet."
      rows=${byTime(nodes).map(c => [html`<code>${c.name}</code>`, about(c.calls), micros(c.total), micros(c.calls ? c.total / c.calls : null),
        micros(c.p99)])} />`
}

export function Commands() {
  return html`<h2>Causes of slow requests</h2><${Diagnosis} />
    <h2>Slow commands</h2><${Slow} />
    <h2>Commands by total time</h2><${Costly} />
    <h2>Background work</h2><${Tasks} />
    <h2>Hot keys</h2><${Hot} />`
}
