// Deletes the keys that match a pattern: counts them first, and then deletes exactly those, in batches that can be stopped.
import {noteUse} from "./activity.js"
import {Refused, run} from "./api.js"
import {html, useEffect, useRef, useState} from "./dom.js"
import {count, plural} from "./figures.js"
import {Bytes, Fault, WithChanges} from "./parts.js"
import {share, shared} from "./shared.js"
import {names, portions} from "./walk.js"

const samples = 20
// The page keeps the counted names, so one deletion is limited in their number and in their total length.
const maxKeys = 1e6, maxNameBytes = 128 << 20

// remove deletes keys and returns how many existed.
async function remove(list, db) {
  let removed = 0
  for (const reply of await run(list.map(name => ["UNLINK", name]), db)) {
    if (reply instanceof Refused) throw reply
    removed += reply
  }
  return removed
}

export function Sweep({pattern, db, close}) {
  const [state, set] = useState({step: "typing"})
  const [typed, type] = useState("")
  const turn = useRef(0) // incremented to cancel the running operation
  const same = state.pattern === pattern && state.db === db
  useEffect(() => () => { turn.current++ }, [])
  const stop = step => {
    turn.current++
    set(s => ({...s, step}))
    if (step === "stopped") reload()
  }
  const reload = () => share({round: shared.round + 1})

  const look = async () => {
    const mine = ++turn.current
    type("")
    set({step: "counting", pattern, db, found: 0})
    try {
      const counted = new Set()
      let bytes = 0, isPartial = false
      for await (const list of names(pattern, db)) {
        if (turn.current !== mine) return
        noteUse()
        for (const name of list) {
          if (counted.has(name)) continue
          isPartial = counted.size === maxKeys || bytes >= maxNameBytes
          if (isPartial) break
          counted.add(name)
          bytes += name.length
        }
        set(s => ({...s, found: counted.size}))
        if (isPartial) break
      }
      set(s => ({...s, step: "counted", keys: [...counted], isPartial}))
    } catch (error) {
      if (turn.current === mine) set(s => ({...s, step: "typing", error}))
    }
  }

  const sweep = async event => {
    event.preventDefault()
    const mine = ++turn.current
    set(s => ({...s, step: "deleting", removed: 0, error: undefined}))
    let removed = 0
    try {
      for (const part of portions(state.keys)) {
        if (turn.current !== mine) return
        noteUse()
        removed += await remove(part, state.db)
        set(s => ({...s, removed}))
      }
      set(s => ({...s, step: "done"}))
    } catch (error) {
      set(s => ({...s, step: "stopped", error}))
    }
    reload()
  }

  const {step, found, keys = [], isPartial, removed, error} = state
  const some = keys.slice(0, samples)
  const asks = step === "counted" && same
  return html`<section class="sweep" aria-label="Delete by pattern">
    ${(step === "typing" || !same && step === "counted") && (pattern
      ? html`<p>First, the keys that match <b><${Bytes} of=${pattern} /></b> are counted. <button type="button" class="main"
        onClick=${look}>Count</button></p>`
      : html`<p>Enter a pattern above, such as <code>session:*</code>. The matching keys are counted first.</p>`)}
    ${step === "counting" && html`<p role="status">${plural(found, "key")} so far… <button type="button"
      onClick=${() => stop("typing")}>Stop</button></p>`}
    ${asks && html`<p role="status"><b>${plural(found, "key matches", "keys match")}</b> <${Bytes}
      of=${state.pattern} /> in database ${state.db}.${isPartial && " More do: repeat the deletion for those."}</p>
      ${found > 0 && html`<ul class="some" tabindex="0" aria-label="Sample of matching keys">${some.map(name => html`<li><${Bytes}
        of=${name} /></li>`)}
        ${found > some.length && html`<li class="quiet">and ${count(found - some.length)} more</li>`}</ul>
      <${WithChanges} to="delete them"><form class="line" onSubmit=${sweep}>
        <label>Type ${found} to delete them <input inputmode="numeric" autocomplete="off" value=${typed}
          onInput=${e => type(e.target.value)} /></label>
        <button class="danger" disabled=${typed.trim() !== String(found)}>Delete ${plural(found, "key")}</button>
      </form><p class="quiet">Keys that are created after the count are kept.</p><//>`}`}
    ${step === "deleting" && html`<p role="status">${count(removed)} of ${count(found)} deleted…
      <progress max=${found} value=${removed} aria-label="Deleted"></progress>
      <button type="button" onClick=${() => stop("stopped")}>Stop</button></p>`}
    ${(step === "done" || step === "stopped") && html`<p
      role="status">${step === "stopped" && "Stopped: "}${plural(removed, "key")} deleted.</p>`}
    <${Fault} of=${error} />
    <button type="button" onClick=${close}>Close</button>
  </section>`
}
