// The background work of all nodes, from INFO taskstats.
import {html} from "./dom.js"
import {micros, percent, size} from "./figures.js"
import {Fault, Table, Waiting, useLoad} from "./parts.js"
import {infoOfAll, parseParts} from "./totals.js"

const prefix = "taskstat_"

// byCPU sums the tasks that have run, and sorts them by their CPU time.
function byCPU(nodes) {
  const tasks = new Map()
  for (const [field, text] of nodes.flatMap(({fields}) => Object.entries(fields))) {
    if (!field.startsWith(prefix)) continue
    const task = tasks.get(field) ?? {name: field.slice(prefix.length)}
    for (const [part, n] of Object.entries(parseParts(text))) task[part] = (task[part] ?? 0) + Number(n)
    tasks.set(field, task)
  }
  return [...tasks.values()].filter(t => t.cpu_usec > 0).sort((a, b) => b.cpu_usec - a.cpu_usec)
}

export function Tasks() {
  const {value: nodes, error} = useLoad(() => infoOfAll("taskstats"), [], 10000)
  if (!nodes) return error ? html`<${Fault} of=${error} />` : html`<${Waiting} />`
  return html`<${Table} caption="Background work" heads=${["Task", "CPU ", "Rest ", "Bytes ", "Urgent "]} none="Nothing yet."
    rows=${byCPU(nodes).map(t => [t.name, micros(t.cpu_usec), micros(t.rest_usec), t.bytes ? size(t.bytes) : "–",
      percent(t.slices ? 100 * t.urgent_slices / t.slices : null)])} />`
}
