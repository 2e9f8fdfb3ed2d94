// The most frequently accessed keys, which the nodes count continuously once that is enabled.
import {address} from "./address.js"
import {object, Refused} from "./api.js"
import {html} from "./dom.js"
import {about} from "./figures.js"
import {everywhere, onEach} from "./nodes.js"
import {Bytes, Fault, Outcome, Table, Waiting, WithChanges, useAct, useLoad} from "./parts.js"

const directive = "hotkeys-top-k"
const counting = ["CONFIG", "SET", directive, "16"]

// load returns the keys, and whether counting is off on some node. Without permission for CONFIG it assumes that counting is off.
async function load() {
  const list = await everywhere(false, "HOTKEYS", "GET")
  if (list.length) return {list}
  const settings = await onEach(false, "CONFIG", "GET", directive)
  return {list, off: settings.some(({reply}) => reply instanceof Refused || object(reply)[directive] === "0")}
}

// byRate adds up the nodes' counts of each key, and sorts the keys by their rates.
function byRate(list) {
  const keys = new Map()
  for (const {db, key, qps} of list.map(v => object(v.one))) {
    const name = `${db} ${key}`
    keys.set(name, {db, key, qps: Number(qps) + (keys.get(name)?.qps ?? 0)})
  }
  return [...keys.values()].sort((a, b) => b.qps - a.qps)
}

export function Hot() {
  const {value, error, reload} = useLoad(load, [], 10000)
  const [act, state] = useAct()
  if (/unknown command/.test(error?.message)) return html`<p class="quiet">Some nodes do not support HOTKEYS yet.</p>`
  if (!value) return error ? html`<${Fault} of=${error} />` : html`<${Waiting} />`
  const {list, off} = value
  if (list.some(v => !Array.isArray(v.one) || object(v.one).key === undefined)) {
    return html`<p class="quiet">A measurement was started with HOTKEYS START. Until HOTKEYS RESET, run HOTKEYS GET to see the result in the command
      line.</p>`
  }
  const count = () => act(async () => {
    const refused = (await onEach(false, ...counting)).find(r => r.reply instanceof Refused)
    if (refused) throw refused.reply
    reload()
    return `Hot keys are counted until the nodes restart. CONFIG REWRITE keeps the setting, and ${directive} 0 disables it.`
  })
  if (off) {
    return html`<p class="quiet">Hot keys are not counted. <code>${counting.join(" ")}</code> makes each node count them.</p>
      <${WithChanges} to="count hot keys"><button type="button" class="main" disabled=${state.busy} onClick=${count}>Count hot keys</button><//>
      <${Fault} of=${state.error} />`
  }
  const rows = byRate(list).map(k => [about(k.qps), html`<a href=${address(k.db, k.key)}><${Bytes} of=${k.key} /></a>`, String(k.db)])
  return html`<${Outcome} of=${state} />
    <${Table} caption="Hot keys" heads=${["Per second ", "Key", "Database "]} rows=${rows}
      none="No key was used often enough in the last hotkeys-window-seconds to be counted." />`
}
