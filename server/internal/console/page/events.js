// The cluster's recent failovers, leadership transfers, repairs and backups.
import {call} from "./api.js"
import {html, useState} from "./dom.js"
import {count, moment} from "./figures.js"
import {Table, useLoad} from "./parts.js"

const first = 10 // events that are shown initially

const capitalized = text => text.replace(/^./, c => c.toUpperCase())

export const useEvents = () => useLoad(() => call("GET", "/v1/events"), [], 5000).value

// markLabels has the kinds of events that the charts mark.
const markLabels = new Map([["failover", "failover"], ["recovery", "recovery"], ["backup", "backup"], ["transfer", "move"], ["reshard", "move"], ["balance", "move"]])

// marksOf returns the marks for the charts.
export const marksOf = (events = []) => events.filter(e => markLabels.has(e.kind)).map(e => ({time: e.time / 1000, label: markLabels.get(e.kind)}))

// Events lists the events in value, newest first. nodes are those of the cluster's status, whose addresses replace their IDs.
export function Events({value, nodes = []}) {
  const [all, showAll] = useState(false)
  if (!value) return null
  const addresses = new Map(nodes.map(n => [n.id, n.client]))
  const named = text => text.replace(/\b[0-9a-f]{40}\b/g, id => addresses.get(id) ?? id.slice(0, 8))
  const row = e => [moment(e.time), capitalized(e.kind), named(e.node),
    html`${capitalized(e.message)}${e.details && html`<br /><small>${named(e.details).replace(/^shard=0\b/, "shard=meta")}</small>`}`]
  return html`<h2>Recent events</h2>
    <${Table} caption="Recent events" none="No failovers, leadership transfers, repairs or backups." heads=${["Time", "Kind", "Node", "Event"]}
      rows=${value.toReversed().slice(0, all ? value.length : first).map(row)} />
    ${!all && value.length > first && html`<button type="button" onClick=${() => showAll(true)}>Show all ${count(value.length)} events</button>`}`
}
