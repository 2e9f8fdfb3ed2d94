// The cluster's backups and archived log.
import {call} from "./api.js"
import {html} from "./dom.js"
import {count, estimate, moment, plural, size, span} from "./figures.js"
import {Fault, Outcome, Sure, Table, Waiting, useAct, useLoad} from "./parts.js"
import {useShared} from "./shared.js"

export function Backups() {
  const {changes} = useShared()
  const status = useLoad(() => call("GET", "/v1/backup-status"), [], 3000)
  const list = useLoad(() => call("GET", "/v1/backups"), [], 10000)
  const [act, state] = useAct()
  const again = () => {
    status.reload()
    list.reload()
  }
  const begin = () => act(async () => {
    const {name} = await call("POST", "/v1/backups")
    again()
    return `Backup ${name} started.`
  })
  const remove = name => act(async () => {
    await call("DELETE", `/v1/backups/${encodeURIComponent(name)}`)
    again()
    return `Backup ${name} deleted.`
  })
  const stop = name => act(async () => {
    await call("POST", `/v1/backups/${encodeURIComponent(name)}/cancel`).finally(again)
  })
  const {backups, logs = []} = status.value ?? {}
  const going = backups?.running
  const newestFirst = list.value?.toReversed()
  const row = b => [
    html`<b>${b.name}</b>`, b.begun ? moment(b.begun) : "–", count(b.keys), size(b.bytes),
    html`<span class=${b.state === "faulty" ? "bad" : ""}>${b.state}${b.fault && `: ${b.fault}`}</span>`,
    ...changes ? [html`<${Sure} item=${b.name} label=${b.state === "running" ? "Stop" : "Delete"}
      ask=${`${b.state === "running" ? "Stop" : "Delete"} backup ${b.name}?`}
      yes="Yes" busy=${state.busy} act=${() => b.state === "running" ? stop(b.name) : remove(b.name)} />`] : [],
  ]
  return html`
    ${status.value && html`<p>${!backups
      ? html`Automatic backups are off. Set <code>backup-to</code> to a backup location to enable them.`
      : html`<span class=${backups.late ? "bad" : ""}>${backups.last_ok
        ? `The last complete backup is ${span(Date.now() - backups.last_ok)} old.` : "There is no complete backup yet."}</span>${" "}
        Backup location: <code>${backups.to}</code>.`}</p>`}
    ${backups?.error && html`<p class="fault" role="alert">The last attempt failed: ${backups.error}</p>`}
    ${backups?.canceled && html`<p>Backup ${backups.canceled} was stopped on request.</p>`}
    ${going && html`<p role="status">Backup in progress: ${going.done} of ${plural(going.shards, "shard")}, ${size(going.bytes)}${going.estimate && ` (${estimate(going.estimate)})`}
      <progress max="100" value=${going.estimate?.percent ?? 100 * going.done / going.shards} aria-label="Progress of the backup"></progress></p>`}
    <${Fault} of=${status.error} />
    ${changes && backups && html`<button type="button" class="main" disabled=${state.busy} onClick=${begin}>Take a backup now</button>`}
    <${Outcome} of=${state} />
    ${backups && (list.value ? html`<${Table} caption="Backups" none="No backups yet."
      heads=${["Backup", "Taken", "Keys ", "Size ", "State", ...changes ? ["Actions"] : []]}
      ids=${newestFirst.map(b => b.name)} rows=${newestFirst.map(row)} />` : list.error ? html`<${Fault} of=${list.error} />` : html`<${Waiting} />`)}
    ${logs.length > 0 && html`<h2>Archived log</h2><${Table} caption="Logs"
      heads=${["Shard", "Last archived write", "Lag ", "State"]}
      rows=${logs.map(l => [l.shard, l.time ? moment(l.time) : "–", span(1000 * l.behind),
        html`<span class=${l.error ? "bad" : ""}>${l.error || (l.needs ? "waiting for the next backup" : "archiving")}</span>`])} />`}`
}
