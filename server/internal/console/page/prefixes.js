// The size of a database by key prefix, as larder keys shows it.
import {object, one} from "./api.js"
import {fromText} from "./bytes.js"
import {html, useEffect, useState} from "./dom.js"
import {about, count, percent, plural, size} from "./figures.js"
import {Database} from "./keys.js"
import {Bytes, Fault, Table, useAct} from "./parts.js"
import {useShared} from "./shared.js"

const lines = 50 // prefixes that are shown

async function measure(db, {separator, depth}) {
  const found = object(await one(["DB.PREFIXES", "SEPARATOR", fromText(separator), "DEPTH", depth], db))
  const groups = found.prefixes.map(([prefix, keys, bytes, lasting]) => ({prefix, keys: Number(keys), bytes: Number(bytes), lasting: Number(lasting)}))
  const sum = part => groups.reduce((total, g) => total + g[part], 0), unattributed = Number(found.unattributed)
  return {groups, unattributed, estimated: Number(found.estimated) === 1, keys: sum("keys"), total: sum("bytes") + unattributed}
}

function rowsOf({groups, unattributed, estimated, total}) {
  const row = (bytes, ...rest) => [html`<b>${size(bytes)}</b>`, `${(100 * bytes / total).toFixed(1)}\u00a0%`, ...rest]
  const rows = groups.slice(0, lines).map(g => row(g.bytes, (estimated ? about : count)(g.keys),
    g.prefix ? html`<${Bytes} of=${g.prefix} />` : "none", percent(100 * g.lasting / g.keys)))
  return unattributed ? [...rows, row(unattributed, "–", html`<i>Unattributed</i>`, "–")] : rows
}

const describe = ({estimated, unattributed, keys}) =>
  estimated ? "Estimated from a sample." : unattributed ? "The largest prefixes." : `All ${plural(keys, "key")} of the database.`

function Sample({db}) {
  const [act, {busy, error, said: found}] = useAct()
  const [grouping, group] = useState({separator: ":", depth: "1"})
  const submit = event => {
    event?.preventDefault()
    act(() => measure(db, grouping))
  }
  useEffect(submit, [])
  return html`<form class="line" aria-label="Prefixes" onSubmit=${submit}><${Database} />
      <label>Separator <input value=${grouping.separator} size="3" required autocomplete="off" autocapitalize="off"
        onInput=${e => group({...grouping, separator: e.target.value})} /></label>
      <label>Depth <input value=${grouping.depth} size="3" required inputmode="numeric" autocomplete="off"
        onInput=${e => group({...grouping, depth: e.target.value})} /></label>
      <button class="main" disabled=${busy}>Take another sample</button>
      <span class="quiet" role="status">${busy ? "Sampling keys…" : found && describe(found)}</span></form>
    <${Fault} of=${error} />
    ${found?.total > 0 && html`<${Table} caption="Memory by prefix" heads=${["Size ", "Share ", "Keys ", "Prefix", "Without a TTL "]} rows=${rowsOf(found)} />`}
    ${found?.groups.length > lines && html`<p class="quiet">and ${plural(found.groups.length - lines, "smaller prefix", "smaller prefixes")}</p>`}
    ${found?.estimated && html`<p class="quiet">Sizes include data that is only on disk. The search for big keys below scans every key.</p>`}`
}

export function Prefixes() {
  const {db} = useShared()
  return html`<${Sample} key=${db} db=${db} />`
}
