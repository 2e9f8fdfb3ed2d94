// The largest keys of a database.
import {noteUse} from "./activity.js"
import {address} from "./address.js"
import {Refused, run} from "./api.js"
import {html, useEffect, useRef, useState} from "./dom.js"
import {count, plural, size} from "./figures.js"
import {Database} from "./keys.js"
import {nodes} from "./nodes.js"
import {Bytes, Fault, Table} from "./parts.js"
import {useShared} from "./shared.js"
import {names, portions} from "./walk.js"

const most = 50 // number of keys listed

// Big scans every key and lists the largest. The user can stop the scan.
export function Big() {
  const {db} = useShared()
  const [state, set] = useState({step: "rests"})
  const turn = useRef(0)
  useEffect(() => () => { turn.current++ }, [db])
  const look = async () => {
    const mine = ++turn.current
    let top = [], seen = 0
    set({step: "looks", top, seen, of: db})
    try {
      const sizes = await Promise.all((await nodes(true)).map(({id}) => run([["DBSIZE"]], db, id)))
      const all = sizes.reduce((sum, [n]) => sum + Number(n), 0)
      for await (const list of names("*", db)) {
        noteUse()
        for (const part of portions(list)) {
          if (turn.current !== mine) return
          const sizes = await run(part.map(name => ["MEMORY", "USAGE", name]), db)
          const wrong = sizes.find(s => s instanceof Refused)
          if (wrong) throw wrong
          top = [...top, ...part.map((name, i) => ({name, size: Number(sizes[i])}))].sort((a, b) => b.size - a.size).slice(0, most)
          seen += part.length
          set(s => ({...s, top, seen, all}))
        }
      }
      if (turn.current === mine) set(s => ({...s, step: "done"}))
    } catch (error) {
      if (turn.current === mine) set(s => ({...s, step: "done", error}))
    }
  }
  const stop = () => {
    turn.current++
    set(s => ({...s, step: "done"}))
  }
  const {step, top, seen, all, error, of} = state
  return html`<div class="line"><${Database} />${step === "looks" && of === db
      ? html`<button type="button" onClick=${stop}>Stop</button><span role="status">${count(seen)} of ${count(all ?? "…")} scanned</span>`
      : html`<button type="button" class="main" onClick=${look}>Find big keys</button><span class="quiet" role="status">${
        step === "done" ? `${plural(seen, "key")} scanned` : "This reads the size of every key."}</span>`}</div>
    <${Fault} of=${error} />
    ${top?.length > 0 && html`<${Table} caption="Big keys" heads=${["Size ", "Key"]}
      rows=${top.map(k => [size(k.size), html`<a href=${address(of, k.name)}><${Bytes} of=${k.name} /></a>`])} />`}`
}
