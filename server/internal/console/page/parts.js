// Components and hooks that several views share.
import {pieces} from "./bytes.js"
import {reason} from "./api.js"
import {html, useEffect, useRef, useState} from "./dom.js"
import {size} from "./figures.js"
import {share, useShared} from "./shared.js"

// useLoad holds the result of load. It reloads when an element of given changes, at the interval every (in milliseconds) while the
// page is visible, and when reload is called. After an error it keeps the last value. While it loads for changed elements of given,
// the result for the former ones is available as previous.
export function useLoad(load, given = [], every = 0) {
  const {round} = useShared()
  const [state, set] = useState({})
  const [asked, again] = useState(0)
  const current = JSON.stringify(given)
  useEffect(() => {
    let over = false, timer = 0
    async function turn() {
      if (!document.hidden || !every) {
        try {
          const value = await load()
          if (!over) set({value, of: current})
        } catch (error) {
          if (!over) set(s => ({value: s.of === current ? s.value : undefined, of: current, error}))
        }
      }
      if (!over && every) timer = setTimeout(turn, every)
    }
    turn()
    return () => {
      over = true
      clearTimeout(timer)
    }
  }, [current, round, asked])
  const fresh = state.of === current
  return {value: fresh ? state.value : undefined, previous: fresh ? undefined : state.value, error: fresh ? state.error : undefined,
    reload: () => again(n => n + 1)}
}

// useAct runs a button's action, and holds its busy state and its result or error.
export function useAct() {
  const [state, set] = useState({busy: false})
  const here = useRef(true)
  useEffect(() => () => { here.current = false }, [])
  const act = async what => {
    set({busy: true})
    try {
      const said = await what()
      if (here.current) set({busy: false, said})
      return true
    } catch (error) {
      if (here.current) set({busy: false, error})
      return false
    }
  }
  return [act, state]
}

// Bytes shows a name or a value. Escapes are highlighted, so that they cannot be mistaken for literal text.
export function Bytes({of, most = 120}) {
  const rest = of.length - most
  let end = most
  while (rest > 0 && end > most - 3 && /[\x80-\xbf]/.test(of[end])) end-- // do not cut a UTF-8 sequence
  const list = pieces(of.slice(0, end))
  return html`<span class="bytes" dir="auto">${list.map((part, i) => i % 2 ? html`<span class="escape">${part}</span>` : part)}${
    !of.length && html`<span class="escape">""</span>`}${rest > 0 && html`<span class="more"> … ${size(of.length)}</span>`}</span>`
}

// shortText returns bytes as text for a sentence.
export function shortText(bytes, most = 60) {
  const characters = [...pieces(bytes.slice(0, 4 * most)).join("")]
  return `“${characters.slice(0, most).join("")}${characters.length > most || bytes.length > 4 * most ? "…" : ""}”`
}

export const Fault = ({of}) => of ? html`<p class="fault" role="alert">${reason(of)}</p>` : null

// Outcome shows the result or error of the last action of useAct.
export const Outcome = ({of}) => of.error ? html`<${Fault} of=${of.error} />` : html`<p class="said" role="status">${of.said}</p>`

export const Waiting = () => html`<p class="quiet" role="status">Loading…</p>`

// Table shows rows whose cells are in the order of heads. A heading that ends in a space marks a numeric column. If order is set,
// each heading is a button that calls turn with its column; the caller sorts. A table with actions needs ids, which identifies the
// item of each row, so that an open confirmation and the focus stay with their item when rows come, go or move.
export function Table({caption, heads, rows, ids, none, order, turn}) {
  if (!rows.length) return html`<p class="quiet">${none}</p>`
  const figure = heads.map(h => h.endsWith(" "))
  const sorted = i => order?.column === i ? order.down ? "descending" : "ascending" : undefined
  return html`<div class="wide" tabindex="0" role="region" aria-label=${caption}><table class=${order ? "sorted" : ""}>
    <thead><tr>${heads.map((h, i) => html`<th scope="col" class=${figure[i] ? "figure" : ""} aria-sort=${sorted(i)}>${order && h
      ? html`<button type="button" onClick=${() => turn(i)}>${h.trim()}</button>` : h.trim()}</th>`)}</tr></thead>
    <tbody>${rows.map((cells, row) => html`<tr key=${ids?.[row]}>${cells.map((c, i) => html`<td class=${figure[i] ? "figure" : ""}
      data-head=${heads[i].trim()}>${c}</td>`)}</tr>`)}</tbody>
  </table></div>`
}

// Sure is a button that asks for confirmation. item identifies what the action applies to, and ask must name it. If either changes,
// the question is withdrawn, so an answer never applies to anything but what the user has read.
export const Sure = ({item, ...question}) => html`<${Question} key=${JSON.stringify([item, question.ask])} ...${question} />`

function Question({label, ask, yes = label, busy, act}) {
  const [asks, set] = useState(false)
  const no = useRef(null), first = useRef(null)
  useEffect(() => { if (asks) no.current?.focus() }, [asks])
  const back = () => {
    set(false)
    setTimeout(() => first.current?.focus())
  }
  if (!asks) return html`<button type="button" class="danger" ref=${first} disabled=${busy} onClick=${() => set(true)}>${label}</button>`
  return html`<span class="sure" role="group" aria-label=${ask} onKeyDown=${e => e.key === "Escape" && back()}>${ask}
    <button type="button" class="danger" onClick=${() => { set(false); act() }}>${yes}</button>
    <button type="button" ref=${no} onClick=${back}>No</button></span>`
}

// WithChanges shows its children if changes are on, and otherwise a button that turns them on.
export function WithChanges({to, children}) {
  if (useShared().changes) return children
  return html`<p class="quiet">Changes are off. <button type="button" class="link"
    onClick=${() => share({changes: true})}>Switch them on</button> to ${to}.</p>`
}
