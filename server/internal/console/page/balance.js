// Automatic balancing: its state, its plan, and the busiest slots.
import {call} from "./api.js"
import {html, useState} from "./dom.js"
import {count, plural, size} from "./figures.js"
import {Fault, Sure, Table, useLoad, Waiting} from "./parts.js"

const change = (before, after) => `${before.toFixed(2)} → ${after.toFixed(2)}`

// Plan shows the steps that a run would take now. It is loaded only on request, because the nodes measure all slots for it.
function Plan() {
  const {value, error} = useLoad(() => call("GET", "/v1/auto-balance"), [], 10000)
  if (!value) return error ? html`<${Fault} of=${error} />` : html`<${Waiting} />`
  return html`<${Table} caption="Plan" none=${value.trouble ? `There is no plan yet: ${value.trouble}.` : "No step would clearly improve the balance."}
    heads=${["Reason", "Changes", "Copies ", "Fullest node ", "Busiest node "]}
    rows=${value.steps.map(s => [s.reason, html`<ul class="plain">${s.changes.map(text => html`<li>${text}</li>`)}</ul>`, size(s.bytes),
      change(s.data_before, s.data_after), change(s.load_before, s.load_after)])} />`
}

// BusySlots has parts of the names of keys, which only users who may change the cluster can load. It does not ask again after a refusal.
function BusySlots() {
  const [refused, refuse] = useState(false)
  const {value} = useLoad(async () => refused ? [] : call("GET", "/v1/busy-slots").catch(error => refuse(error.status === 403)), [refused], 5000)
  return value?.length > 0 && html`<${Table} caption="Busiest slots" heads=${["Busiest slots", "Shard", "Reads/s ", "Writes/s ", "Example"]}
    rows=${value.map(s => [s.slot, s.shard, count(Math.round(s.reads ?? 0)), count(Math.round(s.writes ?? 0)), html`<code>${s.tag}</code>`])} />`
}

// Balance shows the state of auto-balance, and has the buttons that change it. set returns the action for a mode.
export function Balance({of, pinnedShards, pinnedSlots, changes, busy, set}) {
  const [planned, plan] = useState(false)
  const manual = [pinnedShards > 0 && plural(pinnedShards, "shard"), pinnedSlots > 0 && plural(pinnedSlots, "slot")].filter(Boolean)
  return html`<h2>Balance</h2>
    <p role="status">Auto-balance is ${of.on ? "on" : "off"}.${of.running && " A run is in progress."}${of.trouble && ` It is waiting: ${of.trouble}.`}${
      manual.length > 0 && ` Placed manually: ${manual.join(" and ")}.`}</p>
    ${of.advice?.map(text => html`<p class="fault">${text}</p>`)}
    <p class="does"><button type="button" onClick=${() => plan(!planned)}>${planned ? "Hide" : "Show"} the plan</button>
      ${changes && (of.on || of.running) && html`<button type="button" disabled=${busy} onClick=${set("off")}>Turn off</button>`}
      ${changes && !of.on && html`<${Sure} label="Turn on" ask="Move slots, replicas and leaders automatically?" yes="Yes, turn on" busy=${busy} act=${set("on")} />`}
      ${changes && !of.running && html`<${Sure} label="Balance once" ask="Execute the plan now?" yes="Yes, balance" busy=${busy} act=${set("once")} />`}</p>
    ${planned && html`<${Plan} />`}
    <${BusySlots} />`
}
