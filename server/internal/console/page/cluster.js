// Nodes, shards, slots, and the moves and migrations in progress.
import {call} from "./api.js"
import {Balance} from "./balance.js"
import {html, useState} from "./dom.js"
import {count, estimate, moment, plural, size, span} from "./figures.js"
import {uneven} from "./overview.js"
import {Fault, Outcome, Sure, Table, Waiting, useAct, useLoad} from "./parts.js"
import {useShared} from "./shared.js"

const slots = ranges => ranges.reduce((sum, r) => sum + r.to - r.from + 1, 0)
const written = ranges => !ranges.length ? "none" : ranges.slice(0, 8).map(r => r.from === r.to ? r.from : `${r.from}–${r.to}`).join(", ") +
  (ranges.length > 8 ? ` and ${plural(ranges.length - 8, "more range")}` : "")
const states = {up: "up", draining: "draining", gone: "being replaced"}
const State = ({bad, children}) => html`<span class=${bad ? "bad" : ""}>${children}</span>`

const Share = ({of}) => html`<${State} bad=${of > uneven}>${of.toFixed(2)}<//>`
const portion = 25 // rows shown initially

// Standby shows how far a standby cluster is behind its source, and has the button that promotes it.
function Standby({shards, changes, busy, promote}) {
  const oldest = shards.reduce((a, b) => b.moment < a.moment ? b : a)
  const failed = shards.find(s => s.error)
  return html`<p>This is a standby of cluster <code>${oldest.source.slice(0, 8)}</code>. It does not accept writes.${" "}
      <span class=${failed ? "bad" : ""}>It has all writes up to ${moment(oldest.moment)}, ${span(Math.max(Date.now() - oldest.moment, 0))} ago.</span></p>
    ${failed && html`<p class="fault" role="alert">Replication from the source is failing: ${failed.error}</p>`}
    ${changes && html`<p><${Sure} label="Promote" ask="Accept writes here from now on? The source cluster will refuse them, if this one can write to follow-from."
      yes="Yes, promote" busy=${busy} act=${promote} /></p>`}`
}

// Upgrade shows an upgrade that can still be undone, and has the button that finalizes it.
function Upgrade({of, changes, busy, does}) {
  return html`<p>${of.summary}</p>
    ${changes && !of.obstacle && html`<p><${Sure} label="Finalize" ask="Nodes can then no longer return to the previous release."
      yes="Yes, finalize" busy=${busy} act=${does("POST", "/v1/finalize", "The upgrade is finalized.")} /></p>`}`
}

// Portions is a Table that draws only the first items, so that it stays quick with a thousand. Items with a greater urgency come first.
function Portions({items, row, id, urgency = () => 0, ...table}) {
  const [most, show] = useState(portion)
  const list = items.map(item => ({item, urgency: urgency(item)})).sort((a, b) => b.urgency - a.urgency)
  const shown = list.slice(0, most).map(({item}) => item)
  return html`<${Table} ...${table} rows=${shown.map(row)} ids=${id && shown.map(id)} />
    ${list.length > most && html`<button type="button" onClick=${() => show(most * 4)}>Show more ${table.caption.toLowerCase()}: ${
      count(list.length - most)} remaining</button>`}`
}

// readers returns a shard's available read replicas.
const readers = g => g.replicas.filter(r => r.reads && r.answers && r.role !== "missing")

// Readers compares the available read replicas with the configured number.
function Readers({each, shards}) {
  const present = shards.flatMap(readers), wanted = each * shards.length
  const lag = present.reduce((most, r) => Math.max(most, r.lag), 0)
  return html`<p>Read replicas: <${State} bad=${present.length < wanted}>${count(present.length)} of ${count(wanted)}<//>.${
    present.length > 0 && (lag ? ` The slowest is ${plural(lag, "entry", "entries")} behind.` : " All are up to date.")}</p>`
}

// Scrub shows when all nodes had last verified their files and compared their replicas, and what they found.
function Scrub({nodes, replicated}) {
  const list = nodes.filter(n => n.scrub)
  const when = (done, times) => Math.min(...times) ? `${done} ${span(Math.max(Date.now() - Math.min(...times), 0))} ago` : `not ${done} yet`
  const compared = list.filter(n => n.replicas).map(n => n.scrub.compared ?? 0)
  return list.length > 0 && html`<p>Scrub: files <${State} bad=${list.some(n => n.scrub.late)}>${when("verified", list.map(n => n.scrub.verified ?? 0))}<//>${
    replicated && compared.length > 1 && `, replicas ${when("compared", compared)}`}.${list.some(n => n.scrub.running) && " One is running."}</p>
    ${list.filter(n => n.scrub.problem).slice(0, 5).map(n => html`<p class="fault">${n.client}: ${n.scrub.problem}</p>`)}`
}

// Reshard shows the progress of a reshard, and has the buttons that pause and cancel it.
function Reshard({of, changes, busy, does}) {
  const paused = of.state === "paused"
  const name = of.automatic ? "step" : !of.databases ? "reshard" : of.shards > 1 ? "spread" : "move"
  return html`<h2>${of.automatic ? "Moving slots" : of.databases ? `Database ${name}` : "Reshard"}</h2>
    <p role="status">${of.databases || of.automatic ? of.goal.replace(/^a/, "A") : `Changing to ${plural(of.shards, "shard")}`}: ${of.state}. ${count(of.moved)} of ${plural(of.slots, "slot")} have moved (${
      estimate(of.estimate)}), and about ${size(of.bytes_left)} remain.</p>
    ${of.trouble && html`<p class="fault">${of.trouble}</p>`}
    ${changes && of.state !== "canceled" && html`<p class="does">
      <button type="button" disabled=${busy} onClick=${does("POST", `/v1/reshard/${paused ? "resume" : "pause"}`)}>${paused ? "Resume" : "Pause"}</button>
      <${Sure} item=${of.begun} label="Cancel" ask=${`Cancel ${of.goal}? Slots that have moved stay where they are.`} yes="Yes"
        busy=${busy} act=${does("DELETE", `/v1/reshard?begun=${of.begun ?? 0}`)} /></p>`}`
}

// Placements shows which shards have the databases, if those differ.
function Placements({of}) {
  const row = p => {
    const shards = Object.entries(p.slots), whole = shards.length === 1
    return [p.databases.replaceAll(",", ", "), whole ? "whole" : "spread",
      shards.map(([id, ranges]) => whole ? id : `${id} (${plural(slots(ranges), "slot")})`).join(", ")]
  }
  return html`<h2>Databases</h2>
    <${Portions} caption="Databases" heads=${["Databases", "Placement", "Shards"]} items=${of} row=${row} />`
}

// space returns the size of a node's data and its capacity: in memory if that is the fuller one, and otherwise on disk.
function space({used, capacity}) {
  const share = part => capacity[part] ? (used[part] ?? 0) / capacity[part] : -1
  const part = share("memory") > share("disk") ? "memory" : "disk"
  return html`${size(used[part] ?? 0)}${capacity[part] > 0 && html`<br /><small>of ${size(capacity[part])}${part === "memory" && " in memory"}</small>`}`
}

export function Cluster() {
  const {changes, me} = useShared()
  const {value, error, reload} = useLoad(() => call("GET", "/v1/status"), [], 3000)
  const [act, state] = useAct()
  const [sought, seek] = useState("")
  if (!value) return error ? html`<${Fault} of=${error} />` : html`<${Waiting} />`
  const does = (method, path, said, body) => () => act(async () => {
    await call(method, path, body)
    reload()
    return said
  })
  const nodes = new Map(value.nodes.map(n => [n.id, n])), shards = value.groups.slice(1)
  const standby = value.standby?.filter(s => !s.ended) ?? []
  // A number finds a shard and its nodes. Other text finds nodes by address, zone or ID, and their shards.
  const text = sought.trim(), numbered = /^\d+$/.test(text) && shards.filter(g => g.group === Number(text))
  const foundNodes = value.nodes.filter(n => numbered ? numbered.some(g => g.replicas.some(r => r.node === n.id))
    : n.client.includes(text) || n.zone?.includes(text) || n.id.startsWith(text))
  const found = new Set(foundNodes.map(n => n.id))
  const foundShards = numbered || [...shards, value.groups[0]].filter(g => !text || g.replicas.some(r => found.has(r.node)))
  const trouble = g => !g.leader ? 3 : g.replicas.some(r => !r.answers || r.reason) ? 2 : g.settled ? 0 : 1
  const node = id => {
    const n = nodes.get(id)
    return n ? n.client || id.slice(0, 8) : id ? id.slice(0, 8) : "–"
  }
  const nodeRow = n => [
    html`<b>${n.client}</b>${n.id === me.node && html` <small>this node</small>`}<br />
      <small><code>${n.id.slice(0, 8)}</code>${n.zone && ` in ${n.zone}`}</small>`,
    html`<${State} bad=${!n.answers}>${n.answers ? states[n.state] ?? n.state : "unresponsive"}<//>`,
    n.leads, n.replicas, n.space ? space(n.space) : "–",
    n.share ? html`${Math.round(100 * n.share.data)} % of data<br />${Math.round(100 * n.share.load)} % of load` : "–", n.release,
    ...changes ? [n.state === "up"
      ? html`<${Sure} item=${n.id} label="Drain" ask=${`Move the replicas of ${node(n.id)} to other nodes?`} yes="Yes, drain"
          busy=${state.busy} act=${does("POST", `/v1/nodes/${n.id}/drain`, `${n.client} is being drained.`)} />`
      : html`<button type="button" disabled=${state.busy}
        onClick=${does("POST", `/v1/nodes/${n.id}/undrain`, `${n.client} is back in service.`)}>Undrain</button>`] : [],
  ]
  const makeLeader = (g, r) => changes && g.group > 0 && r.role === "voter" && r.answers && html` <${Sure} item=${[g.group, r.node]}
    label="Make leader" ask=${`Make ${node(r.node)} the leader of shard ${g.group}? The shard then counts as placed manually.`} yes="Yes"
    busy=${state.busy} act=${does("PUT", `/v1/shards/${g.group}/leader`, `The leadership of shard ${g.group} is moving.`, {node: r.node})} />`
  const replica = (g, r) => html`<li key=${r.node}><${State}
    bad=${!r.answers || !!r.reason || r.role === "missing"}>${node(r.node)}<//> <small>${r.reads && r.role === "learner" ? "read replica" : r.role}${!r.answers ? ", unresponsive" : r.reason && `, ${r.reason}`}${
    r.lag > 0 && `, ${plural(r.lag, "entry", "entries")} behind`}${r.damage && `: ${r.damage}`}</small>${makeLeader(g, r)}</li>`
  const shardRow = g => [
    g.group || "meta", g.group ? count(slots(g.slots)) : "", g.group ? written(g.slots) : "",
    ...g.load ? [count(g.load.keys), size(g.load.bytes), count(g.load.requests)] : ["", "", ""],
    html`<ul class="plain">${g.replicas.map(r => replica(g, r))}</ul>`,
    html`<${State} bad=${trouble(g) > 1}>${["healthy", "changing", "replica missing", "no leader"][trouble(g)]}<//>`,
  ]
  const under = (path, x, name) => changes ? [html`<span class="does">
    <button type="button" disabled=${state.busy} onClick=${does("POST",
      `${path}/${x.id}/${x.paused ? "resume" : "pause"}`)}>${x.paused ? "Resume" : "Pause"}</button>
    <${Sure} item=${x.id} label="Cancel" ask=${`Cancel ${name}?`} yes="Yes" busy=${state.busy}
      act=${does("DELETE", `${path}/${x.id}`)} /></span>`] : []
  const change = changes ? ["Actions"] : []
  return html`
    <${Fault} of=${error} /><${Outcome} of=${state} />
    ${standby.length > 0 && html`<${Standby} shards=${standby} changes=${changes} busy=${state.busy}
      promote=${() => act(async () => {
        const {moment: at, warnings = []} = await call("POST", "/v1/promote", {})
        reload()
        return `The cluster accepts writes. It has all writes of its source up to ${new Date(at).toISOString()}, and nothing later.` +
          warnings.map(text => ` Warning: ${text}.`).join("")
      })} />`}
    ${value.upgrade && html`<${Upgrade} of=${value.upgrade} changes=${changes} busy=${state.busy} does=${does} />`}
    ${(text || Math.max(nodes.size, shards.length) > portion) && html`<p class="line"><label class="grow">Find an address, zone or shard number
      <input type="search" value=${sought} autocapitalize="off" autocomplete="off" spellcheck=${false} onInput=${e => seek(e.target.value)} /></label></p>`}
    <h2>${plural(nodes.size, "node")}</h2>
    ${value.verdict && html`<p role="status">${value.verdict}</p>`}
    ${nodes.size > 1 && shards.length > 1 && !value.placements && html`<p>The fullest node has <${Share} of=${value.imbalance.replicas} /> times its share of replicas,
      and <${Share} of=${value.imbalance.slots} /> times its share of slots.</p>`}
    <${Scrub} nodes=${value.nodes} replicated=${value.replication_factor + (value.read_replicas ?? 0) > 1} />
    <${Portions} caption="Nodes" none="No matching nodes." heads=${["Node", "State", "Leads ", "Shards ", "Data ", "Share ", "Release", ...change]}
      items=${foundNodes} id=${n => n.id} row=${nodeRow} urgency=${n => !n.answers ? 2 : n.state === "up" ? 0 : 1} />
    ${value.balance && nodes.size > 1 && standby.length === 0 && html`<${Balance} of=${value.balance} changes=${changes} busy=${state.busy}
      pinnedShards=${shards.filter(g => g.pinned).length} pinnedSlots=${slots(value.balance.pinned_slots ?? [])}
      set=${mode => does("POST", "/v1/auto-balance", undefined, {mode})} />`}
    ${value.reshard && html`<${Reshard} of=${value.reshard} changes=${changes} busy=${state.busy} does=${does} />`}
    ${value.placements && html`<${Placements} of=${value.placements} />`}
    <h2>${plural(shards.length, "shard")}</h2>
    ${value.placements && html`<p>The slots are those of database 0.</p>`}
    ${value.read_replicas > 0 && html`<${Readers} each=${value.read_replicas} shards=${shards} />`}
    <${Portions} caption="Shards" none="No matching shards." heads=${["Shard", "Slots ", "Ranges", "Keys ", "Size ", "Requests/s ", "Replicas", "State"]}
      items=${foundShards} id=${g => g.group} row=${shardRow} urgency=${trouble} />
    <p class="quiet">Requests/s counts the commands on a shard's keys, on all its replicas. Unlike <code>INFO</code>, it omits
      commands such as <code>PING</code>, and those within scripts.</p>
    <h2>Slot migrations</h2>
    <${Portions} caption="Slot migrations" none="No slots are moving." heads=${["From", "To", "Slots ", "State", "Sent ",
      "Since", ...change]}
      items=${value.migrations} id=${m => m.id} urgency=${m => m.trouble ? 1 : 0} row=${m => [`shard ${m.from}`, `shard ${m.to}`,
        count(slots(m.slots)) + (m.databases ? ` of database ${m.databases}` : ""),
        html`<${State} bad=${m.trouble}>${m.paused ? "paused" : m.state}${m.trouble && `: ${m.trouble}`}<//>`, size(m.sent),
          m.begun ? moment(m.begun) : "–",
        ...under("/v1/migrations", m, `the migration from shard ${m.from} to shard ${m.to}`)]} />
    ${value.groups.flatMap(g => g.replicas.filter(r => r.copy).map(r => html`<p role="status">${r.damage ? "Repairing" : "Copying"} ${
      g.group ? `shard ${g.group}` : "the meta group"} on ${node(r.node)}: ${estimate(r.copy)}</p>`))}
    <h2>Replica moves</h2>
    <${Portions} caption="Replica moves" none="No replicas are moving." heads=${["Shard", "From", "To", "Step", "Lag ",
      "Since", ...change]}
      items=${value.moves} id=${m => m.id} row=${m => [m.shard, node(m.from), node(m.to), m.step, plural(m.lag, "entry", "entries"),
        m.begun ? moment(m.begun) : "–",
        ...under("/v1/moves", m, `the move of shard ${m.shard} to ${node(m.to)}`)]} />`
}
