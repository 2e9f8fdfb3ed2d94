// The waits of requests over time, and the reports of LATENCY DOCTOR.
import {Refused} from "./api.js"
import {Chart} from "./chart.js"
import {html, useMemo} from "./dom.js"
import {count, moment} from "./figures.js"
import {onEach} from "./nodes.js"
import {Fault, Table, Waiting, useLoad} from "./parts.js"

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

const periodHeading = /^\d+\. (.+?): (\d+) slow requests? of up to (.+), at (\S+) (\S+) UTC for /

// parseReport splits the text of LATENCY DOCTOR into its periods of slow requests, its remedies, and its other paragraphs.
function parseReport({node, reply}) {
  const report = {periods: [], remedies: [], others: []}
  for (const paragraph of reply.trim().split("\n\n")) {
    const [heading, ...lines] = paragraph.split("\n").map(line => line.trim())
    const [isPeriod, wait, requests, longest, day, time] = periodHeading.exec(heading) ?? []
    if (isPeriod) report.periods.push({at: Date.parse(`${day}T${time}Z`), node, wait, requests, longest, lines})
    else if (heading === "Remedies") report.remedies = lines
    else if (lines.length) report.others.push({heading: node ? `${node}: ${heading}` : heading, lines})
  }
  return report
}

const Paragraph = ({heading, lines}) => html`<details class="finding" open=${heading.includes("Running now")}><summary>${heading}</summary>
  ${lines.map(line => html`<p>${line}</p>`)}</details>`

// Diagnosis shows the periods of slow requests of all nodes, newest first.
export function Diagnosis() {
  const {value, error} = useLoad(() => onEach(false, "LATENCY", "DOCTOR"), [], 10000)
  if (!value) return error ? html`<${Fault} of=${error} />` : html`<${Waiting} />`
  const reports = value.filter(r => !(r.reply instanceof Refused)).map(parseReport)
  const remedies = [...new Set(reports.flatMap(r => r.remedies))], several = value.length > 1
  const row = p => [moment(p.at), ...several ? [p.node] : [], html`<b>${p.wait}</b>`, count(p.requests), p.longest,
    p.lines.map(line => html`<div class="finding">${line}</div>`)]
  return html`<${Fault} of=${value.find(r => r.reply instanceof Refused)?.reply} />
    ${reports.length > 0 && html`<${Table} caption="Causes of slow requests" none="No slow requests were recorded in the last day."
      heads=${["Time", ...several ? ["Node"] : [], "Waited for", "Requests ", "Longest ", "Findings"]}
      rows=${reports.flatMap(r => r.periods).sort((a, b) => b.at - a.at).map(row)} />`}
    ${remedies.length > 0 && html`<${Paragraph} heading="Remedies" lines=${remedies} />`}
    ${reports.flatMap(r => r.others).map(p => html`<${Paragraph} ...${p} />`)}`
}
