// The last hour's metrics and the current problems.
import {call, info, one, reason} from "./api.js"
import {Chart, Marks} from "./chart.js"
import {html, useMemo} from "./dom.js"
import {Events, marksOf, useEvents} from "./events.js"
import {about, count, micros, moment, percent, plural, size, span} from "./figures.js"
import {limitAlarms} from "./limits.js"
import {Bytes, Fault, Waiting, useLoad} from "./parts.js"
import {shared} from "./shared.js"
import {lately, load as slowCommands, slowLately} from "./slow.js"
import {hasHistory, hitRate, infoOfAll, parseParts, sumHistories, sumOf} from "./totals.js"
import {WaitsChart} from "./waits.js"

// uneven is the imbalance above which deploy/alerts.yml warns, too.
export const uneven = 1.5

// each returns one sentence per item, or a summary if there are more than three.
const each = (items, one, many) => items.length > 3 ? [many(count(items.length))] : items.map(one)

// alarms lists the cluster's problems as sentences. It adds only those that the status does not state itself.
export function alarms(info = {}, status = {}) {
  const groups = status.groups ?? []
  const unread = groups.filter(g => g.group && g.replicas.filter(r => r.reads && r.answers).length < (status.read_replicas ?? 0))
  const list = [
    ...status.problems ?? [],
    ...each(unread, g => `Shard ${g.group} is missing read replicas.`, n => `${n} shards are missing read replicas.`),
  ]
  for (const what of ["replicas", "slots"]) {
    if (status.imbalance?.[what] > uneven) list.push(`A node has ${status.imbalance[what].toFixed(2)} times its share of ${what}.`)
  }
  list.push(...each((status.nodes ?? []).filter(n => n.scrub?.mismatches), n => `Replicas on ${n.client} differed from others in the last scrub.`,
    n => `Replicas on ${n} nodes differed from others in the last scrub.`))
  list.push(...each((status.nodes ?? []).filter(n => n.scrub?.damaged_files), n => `The last scrub found damaged files on ${n.client}.`,
    n => `The last scrub found damaged files on ${n} nodes.`))
  list.push(...each((status.nodes ?? []).filter(n => n.scrub?.unverified_files), n => `The last scrub could not verify some files on ${n.client}.`,
    n => `The last scrub could not verify some files on ${n} nodes.`))
  const backups = status.backups
  if (backups?.late) {
    list.push(backups.last_ok ? `The last backup is ${span(Date.now() - backups.last_ok)} old.`
      : "There is no backup yet, and one is overdue.")
  }
  if (backups?.error) list.push(`The last backup failed: ${backups.error}`)
  const standby = status.standby?.find(s => s.error)
  if (standby) list.push(`This standby cluster cannot replicate from its source: ${standby.error}`)
  const unstored = (status.logs ?? []).filter(l => l.error)
  list.push(...each(unstored, l => `The log of shard ${l.shard} is not being archived: ${l.error}`,
    n => `The logs of ${n} shards are not being archived: ${unstored[0].error}`))
  if (info.larder_repairs > 0) list.push(`Repairs of damage on this node since its start: ${info.larder_repairs}. Check its disk.`)
  if (info.larder_disk_full === "1") list.push("The disk is full: writes that add data are refused.")
  if (info.larder_writes_refused_cause === "maxmemory") list.push("maxmemory is reached: writes that add data are refused. Delete keys, or raise the limit.")
  if (info.larder_writes_refused_cause === "followers-disk-full") list.push("The disks of too many followers are full: writes that add data are refused.")
  if (info.larder_writes_held === "1") list.push("Writes are stalled, waiting for memory or disk space.")
  if (info.rdb_last_bgsave_status === "err") list.push("The last checkpoint failed: the log grows, and a restart takes longer.")
  if (info.master_link_status === "down" && !status.problems) list.push("This node is a follower, and its shard has no leader.")
  return list
}

const powersOfTwo = Array.from({length: 51}, (_, i) => 2 ** i)

// timesOf returns the times of the last samples of this node's history.
const timesOf = (history, length) => Array.from({length}, (_, i) => history.end - (length - 1 - i) * history.every)

const hitRates = (hits = [], misses) => hits.map((h, i) => h == null ? null : hitRate(h, misses[i]))

function HitRate({times, series}) {
  return series[0].values.some(v => v != null) ? html`<${Chart} title="Hit rate" times=${times} series=${series} write=${percent} top=${100} />`
    : html`<section class="chart"><h2>Hit rate</h2><p class="quiet">No key was looked up in the last hour.</p></section>`
}

// Charts shows the last hour of this node. alone is set if no other node's metrics are shown.
function Charts({history, alone}) {
  const forwards = history.series.forwarded?.some(v => v > 0)
  const {times, of} = useMemo(() => {
    const s = history.series
    const times = timesOf(history, Math.max(...Object.values(s).map(v => v.length)))
    const one = (name, values) => ({name, values: values ?? times.map(() => null)})
    return {times, of: {
      commands: forwards ? [one("run here", s.commands), one("forwarded", s.forwarded)] : [one("", s.commands)],
      latency: [one("p50", s.p50), one("p99", s.p99)], rate: [one("", hitRates(s.hits, s.misses))], memory: [one("", s.memory)],
      slowest: [one("", s.slowest)], disk: [one("", s.disk)],
    }}
  }, [history])
  return html`<div class="charts">
    <${Chart} key=${of.commands.length} title="Commands per second" times=${times} series=${of.commands} write=${about} />
    ${alone && (!forwards ? html`<${HitRate} times=${times} series=${of.rate} />` : html`<section class="chart"><h2>Hit rate</h2>
      <p class="quiet">Forwarded lookups count on the leader, whose metrics are unavailable.</p></section>`)}
    <${Chart} title="Latency, with waiting" times=${times} series=${of.latency} write=${micros} />
    <${WaitsChart} history=${history} times=${times} />
    <${Chart} title="Slowest reply" times=${times} series=${of.slowest} write=${micros} />
    <${Chart} title="Memory" times=${times} series=${of.memory} write=${size} steps=${powersOfTwo} />
    <${Chart} title="Disk" times=${times} series=${of.disk} write=${size} steps=${powersOfTwo} />
  </div>`
}

const Figure = ({name, value, more, to}) => html`<div><dt>${to ? html`<a href=${"#" + to}>${name}</a>` : name}</dt>
  <dd>${value}${more && html`<small>${more}</small>`}</dd></div>`

// keysIn sums the key counts of all databases in INFO.
const keysIn = info => Object.entries(info).filter(([field]) => /^db\d+$/.test(field))
  .reduce((sum, [, text]) => sum + Number(/keys=(\d+)/.exec(text)[1]), 0)

// ReadPaths shows how the node has answered linearizable reads since its statistics were reset.
function ReadPaths({info}) {
  const [lease, index, forwarded] = ["lease", "index", "forwarded"].map(path => Number(info["larder_reads_" + path]))
  const total = lease + index + forwarded
  const share = n => percent(100 * n / total)
  return total > 0 && html`<${Figure} name="Reads under a lease" value=${share(lease)}
    more=${`${share(index)} after a round trip, ${share(forwarded)} forwarded`} />`
}

// Leaders names the node that leads all shards, or else counts the leaders.
function Leaders({status}) {
  const shards = status.groups.slice(1), leaders = [...new Set(shards.map(g => g.leader).filter(Boolean))]
  const own = shards.filter(g => g.leader === shared.me.node).length
  if (leaders.length > 1) {
    return html`<${Figure} name="Leaders" to="cluster" value=${plural(leaders.length, "node")} more=${`this one leads ${plural(own, "shard")}`} />`
  }
  return html`<${Figure} name="Leader" to="cluster" value=${status.nodes.find(n => n.id === leaders[0])?.client ?? "none"}
    more=${own > 0 && "this node"} />`
}

// Redelivery shows the elements that have returned to their keys, if there are any, if pops are unconfirmed, or if a database has REDELIVER yes.
function Redelivery({nodes}) {
  const enabled = nodes.some(n => Object.entries(n.fields).some(([field, line]) => field.startsWith("dbstat_") && parseParts(line).redeliver === "1"))
  const [returned, reset] = ["larder_redelivered_elements", "larder_reset_pops"].map(field => sumOf(nodes, field))
  const unconfirmed = Math.max(0, ...nodes.map(n => Number(n.fields.larder_unconfirmed_pops ?? 0))) // each replica counts them
  const notes = [reset > 0 && `${plural(reset, "pop")} reset by clients`, unconfirmed > 0 && `${plural(unconfirmed, "pop")} unconfirmed`]
  return (enabled || returned + unconfirmed > 0) && html`<${Figure} name="Redelivered elements" value=${count(returned)}
    more=${notes.some(Boolean) && `with ${notes.filter(Boolean).join(" and ")}`} />`
}

// lastMinute adds up the latest six samples of a series. Counters since the start would jump whenever a node fails or restarts.
const lastMinute = samples => samples.slice(-6).reduce((sum, rate) => sum + rate, 0)

// Totals shows the sums over several nodes. history, which may be missing, is that of this node. members are the nodes of
// the cluster's status.
function Totals({nodes, history, members = []}) {
  const sums = useMemo(() => sumHistories(nodes), [nodes])
  const unseen = members.filter(n => !n.answers && !hasHistory(n.id))
  const charts = useMemo(() => {
    const {commands, hits, misses} = sums
    return history?.end > 0 && commands.length > 0 && {
      times: timesOf(history, commands.length), commands: [{name: "", values: commands}], rate: [{name: "", values: hitRates(hits, misses)}],
    }
  }, [sums, history])
  const omitted = nodes.filter(n => n.fields.history_commands_per_sec === undefined)
  const commands = charts && !omitted.length ? charts.commands[0].values.at(-1) : sumOf(nodes, "instantaneous_ops_per_sec")
  return html`<h2>Sum of ${nodes.length} nodes</h2>
    <dl class="numbers" aria-label="Sum of the nodes">
      <${Figure} name="Commands per second" to="commands" value=${about(commands)} />
      <${Figure} name="Hit rate in the last minute" value=${percent(hitRate(lastMinute(sums.hits), lastMinute(sums.misses)))} />
      <${Figure} name="Clients" to="clients" value=${count(sumOf(nodes, "connected_clients"))} />
      <${Redelivery} nodes=${nodes} />
    </dl>
    ${unseen.length > 0 && html`<p class="quiet">The sums lack the past traffic of ${
      unseen.length > 3 ? `${count(unseen.length)} unresponsive nodes` : unseen.map(n => n.client).join(", ")}.</p>`}
    ${omitted.length > 0 ? html`<p class="quiet">Charts of the sum need the history of every node. A node has none without an <code>admin-port</code>:
        ${omitted.map(n => n.node).join(", ")}.</p>`
      : charts && html`<div class="charts">
        <${Chart} title="Commands per second" times=${charts.times} series=${charts.commands} write=${about} />
        <${HitRate} times=${charts.times} series=${charts.rate} /></div>`}`
}

export function Overview() {
  const all = useLoad(() => infoOfAll("clients", "stats", "dbstats", "history"), [], 10000)
  const history = useLoad(() => call("GET", "/console/api/history"), [], 10000)
  const figures = useLoad(async () => info(await one(["INFO", "all"])), [], 10000)
  const status = useLoad(() => call("GET", "/v1/status"), [], 10000)
  const slow = useLoad(slowCommands, [], 10000)
  const limits = useLoad(limitAlarms, [], 10000)
  const events = useEvents(), marks = useMemo(() => marksOf(events), [events])
  const wrong = [...alarms(figures.value, status.value), ...limits.value ?? [],
    ...slowLately(slow.value, (figures.value?.server_time_usec ?? Infinity) / 1000)]
  const since = (figures.value?.server_time_usec ?? Infinity) / 1000 - lately
  const slowest = slow.value?.find(c => c.at >= since && !c.wait) // sorted by duration
  const known = figures.value && status.value && (slow.value || slow.error) && (limits.value || limits.error)
  const i = figures.value
  // Until the history has its first sample, the metrics of INFO are shown instead.
  const now = i && {commands: Number(i.instantaneous_ops_per_sec), clients: Number(i.connected_clients), memory: Number(i.used_memory),
    disk: Number(i.store_bytes_on_disk) + Number(i.log_bytes_on_disk)}
  const last = name => history.value?.series[name]?.at(-1) ?? now?.[name]
  const several = all.value?.length > 1, alone = !several && Boolean(all.value || all.error)
  const source = status.value?.standby?.find(s => !s.ended)?.source ?? i?.standby_of
  return html`<${Marks.Provider} value=${marks}>
    ${source && html`<p role="status"><b>This is a standby of cluster <code>${source.slice(0, 8)}</code>. It does not accept writes.</b>${" "}
      <a href="#cluster">Show replication lag</a></p>`}
    ${wrong.length > 0 && html`<ul class="alarms" role="alert">${wrong.map(w => html`<li>${w}</li>`)}</ul>`}
    ${known && !wrong.length && html`<p class="well" role="status">All nodes and shards are working.</p>`}
    ${status.value?.tolerance && html`<p role="status">${status.value.tolerance}</p>`}
    ${figures.error && html`<p class="quiet">Some metrics are unavailable: ${reason(figures.error)}.</p>`}
    ${status.error && html`<p class="quiet">The cluster's status is unavailable: ${reason(status.error)}.</p>`}
    ${slow.error && html`<p class="quiet">The slow log is unavailable: ${reason(slow.error)}.</p>`}
    ${several && html`<${Totals} nodes=${all.value} history=${history.value} members=${status.value?.nodes} />`}
    <h2>Node ${shared.me.address}</h2>
    <dl class="numbers">
      <${Figure} name="Commands per second" to="commands" value=${about(last("commands"))}
        more=${last("forwarded") > 0 && `and ${about(last("forwarded"))} forwarded`} />
      <${Figure} name="Keys" to="keys" value=${i ? count(keysIn(i)) : "–"}
        more=${shared.me.clustered && (i?.role === "slave" ? "of its master" : "in the shards that it leads")} />
      <${Figure} name="Clients" to="clients" value=${last("clients") == null ? "–" : count(last("clients"))} />
      <${Figure} name="Memory" to="memory" value=${size(last("memory"))} more=${i?.maxmemory > 0 && `of ${size(i.maxmemory)}`} />
      <${Figure} name="Disk" to="memory" value=${size(last("disk"))} more=${i?.larder_disk_size > 0 && `${size(i.larder_disk_left)} left`} />
      ${slowest && html`<${Figure} name=${`Slowest command in ${span(lately)}`} to="commands" value=${micros(slowest.took)}
        more=${html`<${Bytes} of=${slowest.args[0].toUpperCase()} most=${20} />`} />`}
      ${status.value && html`<${Figure} name="Nodes" to="cluster" value=${status.value.nodes.length}
        more=${`with ${plural(status.value.groups.length - 1, "shard")}`} />`}
      ${status.value?.nodes.length > 1 && html`<${Leaders} status=${status.value} />`}
      ${i && html`<${ReadPaths} info=${i} />`}
      ${alone && all.value && html`<${Redelivery} nodes=${all.value} />`}
      ${i && html`<${Figure} name="Up since" value=${moment(Date.now() - 1000 * i.uptime_in_seconds)} />`}
    </dl>
    ${!history.value ? !history.error && html`<${Waiting} />`
      : history.value.series.commands?.some(v => v != null) ? html`<${Charts} history=${history.value} alone=${alone} />`
      : html`<p class="quiet">The server has just started: charts will appear within ${plural(history.value.every, "second")}.</p>`}
    <${Fault} of=${history.error} />
    <${Events} value=${events} nodes=${status.value?.nodes} /><//>`
}
