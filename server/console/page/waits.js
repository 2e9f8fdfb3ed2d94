// The waits of requests over time, and the reports of LATENCY DOCTOR.
import {Refused} from "./api.js"
import {Chart} from "./chart.js"
import {html, useMemo} from "./dom.js"
import {onEach} from "./nodes.js"
import {Fault, Waiting, useLoad} from "./parts.js"

// The position of a wait determines its colour.
const waits = ["log-sync", "other-command", "quorum", "leader", "disk-read", "write-admission", "cpu", "client-output", "execution"]

const average = n => n == null ? "–" : String(Number(n >= 100 ? n.toFixed() : n.toPrecision(2)))

// WaitsChart shows the average number of requests in each wait. It omits the waits that would not be visible.
export function WaitsChart({history, times}) {
  const series = useMemo(() => {
    const all = waits.map((name, colour) => ({name, colour, values: history.series["wait-" + name] ?? []}))
    const peak = s => Math.max(0, ...s.values)
    const highest = Math.max(...all.map(peak))
    return all.filter(s => peak(s) > highest / 100)
  }, [history])
  const title = "Waiting requests"
  if (!series.length) return html`<section class="chart"><h2>${title}</h2><p class="quiet">No request has waited in the last hour.</p></section>`
  return html`<${Chart} key=${series.map(s => s.name).join()} title=${title} times=${times} series=${series} write=${average} />`
}

// Report shows the paragraphs of a report, whose first lines are their headings. Only the first one is open.
function Report({text}) {
  return text.trim().split("\n\n").map((paragraph, i) => {
    const [heading, ...lines] = paragraph.split("\n")
    if (!lines.length) return html`<p class="quiet">${heading}</p>`
    return html`<details class="finding" open=${i === 0}><summary>${heading}</summary>${lines.map(line => html`<p>${line.trim()}</p>`)}</details>`
  })
}

export function Diagnosis() {
  const {value, error} = useLoad(() => onEach(false, "LATENCY", "DOCTOR"), [], 10000)
  if (!value) return error ? html`<${Fault} of=${error} />` : html`<${Waiting} />`
  return value.map(({node, reply}) => html`<section key=${node} aria-label=${"Causes of slow requests" + (node ? " on " + node : "")}>
    ${node && html`<h3>${node}</h3>`}
    ${reply instanceof Refused ? html`<${Fault} of=${reply} />` : html`<${Report} text=${reply} />`}</section>`)
}
