// The editor of a database's size limit and eviction policy.
import {edit, object, one} from "./api.js"
import {fromText} from "./bytes.js"
import {html, useState} from "./dom.js"
import {Database} from "./keys.js"
import {Fault, Waiting, WithChanges, useAct, useLoad} from "./parts.js"
import {useShared} from "./shared.js"

const policies = ["default", "noeviction", "allkeys-lru", "allkeys-lfu", "allkeys-random", "volatile-lru", "volatile-lfu",
  "volatile-random", "volatile-ttl"]

// exactSize formats a number of bytes as directives do, without rounding.
function exactSize(bytes) {
  for (const [unit, size] of [["gb", 1n << 30n], ["mb", 1n << 20n], ["kb", 1n << 10n]]) {
    if (bytes > 0 && BigInt(bytes) % size === 0n) return BigInt(bytes) / size + unit
  }
  return String(bytes)
}

async function readSettings(db) {
  const {maxbytes, policy} = object(await one(["DB.CONFIG", db]))
  return {limit: exactSize(maxbytes), policy}
}

const options = ({limit, policy}) => ["MAXBYTES", fromText(limit.trim()), "POLICY", policy]

function Form({db, initial, end}) {
  const [seen] = useState(initial)
  const [typed, type] = useState(initial)
  const [current, show] = useState() // the settings of another client, after a conflict
  const [act, state] = useAct()
  const save = async expected => {
    const saved = await act(async () => {
      try {
        await edit(["DB.CONFIG", db, ...options(typed)], {value: options(expected).join(" ")})
      } catch (error) {
        const now = await readSettings(db)
        show(now.limit === seen.limit && now.policy === seen.policy ? undefined : now)
        throw error
      }
    })
    if (saved) end()
  }
  const submit = event => {
    event.preventDefault()
    save(seen)
  }
  return html`<form class="panel" aria-label="Limit and policy" onSubmit=${submit} onKeyDown=${e => e.key === "Escape" && end()}>
    <h3>Database ${db}</h3>
    <label>Limit, such as 10gb, or 0 for none <input value=${typed.limit} required autocomplete="off" autocapitalize="off"
      onInput=${e => type({...typed, limit: e.target.value})} /></label>
    <label>Policy <select value=${typed.policy} onChange=${e => type({...typed, policy: e.target.value})}>
      ${[...new Set([...policies, seen.policy])].map(name => html`<option value=${name}>${name}</option>`)}</select></label>
    <p class="quiet">Keys beyond the limit are evicted at once, as far as the policy allows. <code>default</code> is the
      node's <code>maxmemory-policy</code>.</p>
    <p class="does"><button class="main" disabled=${state.busy}>Save</button>
      <button type="button" onClick=${end}>Cancel</button></p>
    <${Fault} of=${state.error} />
    ${current && html`<p>The limit is now <code>${current.limit}</code>, and the policy <code>${current.policy}</code>.</p>
      <button type="button" class="danger" disabled=${state.busy} onClick=${() => save(current)}>Overwrite these settings</button>`}
  </form>`
}

function Editor({db, end}) {
  const {value, error} = useLoad(() => readSettings(db), [db])
  if (!value) return error ? html`<${Fault} of=${error} />` : html`<${Waiting} />`
  return html`<${Form} db=${db} initial=${value} end=${end} />`
}

// DatabaseSettings has the button that opens the editor for the selected database. It calls changed when that closes.
export function DatabaseSettings({changed}) {
  const {db} = useShared()
  const [edits, open] = useState(false)
  const end = () => {
    open(false)
    changed()
  }
  return html`<${WithChanges} to="change a database's limit and policy">
    <div class="line"><${Database} />
      <button type="button" aria-expanded=${edits} onClick=${() => open(!edits)}>Change limit and policy…</button></div>
    ${edits && html`<${Editor} key=${db} db=${db} end=${end} />`}<//>`
}
