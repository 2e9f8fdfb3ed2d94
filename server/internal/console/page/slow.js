// The nodes' slow logs, grouped by command and as single calls.
import {html, useState} from "./dom.js"
import {count, micros, moment, plural, span} from "./figures.js"
import {everywhere} from "./nodes.js"
import {Bytes, Fault, Table, Waiting, useLoad} from "./parts.js"

const most = 1000 // entries requested from each node
const first = 20  // commands that are shown at once

const Line = ({args}) => html`<code class="command">${args.map((a, i) => html`${i > 0 && " "}<${Bytes} of=${a} most=${100} />`)}</code>`

// byName adds up the entries of each command, or of each wait if they have one.
function byName(entries) {
  const names = new Map()
  for (const {at, took, args, wait} of entries) {
    const name = wait ? "waited for " + wait : args[0].toUpperCase()
    const sum = names.get(name) ?? {name, times: 0, total: 0, longest: 0, last: 0}
    names.set(name, {name, wait, times: sum.times + 1, total: sum.total + took, longest: Math.max(sum.longest, took), last: Math.max(sum.last, at)})
  }
  return [...names.values()].sort((a, b) => b.total - a.total)
}

export const lately = 10 * 60 * 1000 // milliseconds
const long = 100 * 1000       // minimum duration of a call that counts, in microseconds
const much = 1000 * 1000      // minimum total duration of a command's such calls

// slowLately returns a sentence for each command or wait that was slow recently. now is the server's Unix time in milliseconds.
export function slowLately(entries = [], now) {
  return byName(entries.filter(e => e.took >= long && now - e.at <= lately)).filter(c => c.total >= much).map(c => c.wait
    ? `Requests ${c.name} in the last ${span(lately)}, for up to ${micros(c.longest)}. “Commands” shows the causes.`
    : `${c.name} was slow ${plural(c.times, "time")} in the last ${span(lately)}: it took up to ${micros(c.longest)}. “Commands” lists the calls.`)
}

// waitOf returns the wait that the last argument of an entry names, if any. A command that spent its time in "execution" was slow
// itself, and is listed under its own name.
const waitOf = args => /^\.\.\. \(waited for (?!execution)([a-z-]+)\)$/.exec(args.at(-1))?.[1]

export async function load() {
  const list = await everywhere(false, "SLOWLOG", "GET", most)
  return list.map(({one: [, at, took, args, client, name], node}) => ({at: 1000 * Number(at), took: Number(took), args, client: name || client,
    node, wait: waitOf(args)})).sort((a, b) => b.took - a.took)
}

export function Slow() {
  const [shown, show] = useState(first)
  const {value, error} = useLoad(load, [], 10000)
  if (!value) return error ? html`<${Fault} of=${error} />` : html`<${Waiting} />`
  if (!value.length) return html`<p class="quiet">No command has taken longer than <code>slowlog-log-slower-than</code>.</p>`
  const several = value.some(e => e.node)
  const since = value.reduce((least, e) => Math.min(least, e.at), Infinity)
  return html`<p class="quiet">${plural(value.length, "slow command")} since ${moment(since)}. <code>slowlog-max-len</code> sets how many each
      node keeps.</p>
    <${Table} caption="Slow commands by name" heads=${["Command", "Count ", "Total ", "Longest ", "Last"]}
      rows=${byName(value).slice(0, first).map(c => [html`<code><${Bytes} of=${c.name} /></code>`, count(c.times), html`<b>${micros(c.total)}</b>`,
        micros(c.longest), moment(c.last)])} />
    <h2>Slowest calls</h2>
    <${Table} caption="Slow commands" heads=${["Duration ", "Command", "When", "Client", ...several ? ["On node"] : []]}
      rows=${value.slice(0, shown).map(e => [html`<b>${micros(e.took)}</b>`, html`<${Line} args=${e.args} />`, moment(e.at),
        html`<${Bytes} of=${e.client} />`, ...several ? [e.node] : []])} />
    ${value.length > shown && html`<button type="button" onClick=${() => show(shown + 100)}>Show more: ${
      count(value.length - shown)} remaining</button>`}`
}
