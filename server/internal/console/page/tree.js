// The keys as a tree, split at colons. Each level scans for its own keys, in batches, when it is opened.
import {address} from "./address.js"
import {glob} from "./bytes.js"
import {Refused, run} from "./api.js"
import {html, useEffect, useRef, useState} from "./dom.js"
import {count, plural, size} from "./figures.js"
import {Bytes, Fault} from "./parts.js"
import {names, portions} from "./walk.js"

const portion = 200   // rows that a level adds at a time
const patience = 1e5  // maximum number of keys scanned for them

// sorted lists the direct children of a prefix: folders with their key counts, and keys.
function sorted(seen, prefix) {
  const folders = new Map(), keys = []
  for (const name of seen) {
    const colon = name.indexOf(":", prefix.length)
    if (colon < 0) {
      keys.push({name, rest: name.slice(prefix.length)})
      continue
    }
    const folder = name.slice(0, colon + 1)
    const one = folders.get(folder)
    if (one) one.has++
    else folders.set(folder, {folder, rest: folder.slice(prefix.length), has: 1, only: name})
  }
  // A folder with a single key is replaced by that key.
  const lines = [...folders.values()].map(f => f.has > 1 ? f : {name: f.only, rest: f.only.slice(prefix.length)})
  return [...lines, ...keys].sort((a, b) => !a.folder - !b.folder || (a.rest < b.rest ? -1 : 1))
}

// useLevel scans for the keys below a prefix. Calling next scans for more.
function useLevel(db, prefix, pattern) {
  const [state, set] = useState({lines: [], busy: true, passed: 0})
  const own = useRef(null)
  const next = async () => {
    const {walk, seen} = own.current
    set(s => ({...s, busy: true, error: undefined}))
    const enough = own.current.lines + portion
    try {
      let lines = [], done = false
      for (let looked = 0; looked < patience && lines.length < enough && !done;) {
        const {value, done: ended} = await walk.next()
        if (own.current.over) return
        done = ended
        for (const name of value ?? []) if (name.startsWith(prefix)) seen.add(name)
        looked += value?.length ?? 0
        if (value?.length || done) lines = sorted(seen, prefix)
      }
      own.current.lines = lines.length
      set({lines, done, names: seen.size})
    } catch (error) {
      if (!own.current.over) set(s => ({...s, busy: false, error, done: true}))
    }
  }
  useEffect(() => {
    const mine = own.current = {walk: names(pattern || glob(prefix) + "*", db), seen: new Set(), lines: 0, over: false}
    next()
    return () => { mine.over = true }
  }, [])
  return [state, next]
}

// useDetails asks for the types and sizes of the keys that are shown.
function useDetails(db, lines) {
  const [details, set] = useState(new Map())
  useEffect(() => {
    let over = false
    const load = async () => {
      const unknown = lines.filter(l => l.name !== undefined && !details.has(l.name)).map(l => l.name)
      const found = new Map(details)
      for (const part of portions(unknown, 400)) {
        const replies = await run(part.flatMap(name => [["TYPE", name], ["MEMORY", "USAGE", name]]), db)
        if (over) return
        part.forEach((name, i) => found.set(name, replies.slice(2 * i, 2 * i + 2).map(r => r instanceof Refused ? undefined : r)))
      }
      if (unknown.length) set(found)
    }
    load().catch(() => {}) // the names are useful without details
    return () => { over = true }
  }, [lines])
  return details
}

function Level({db, prefix, pattern, depth, open, wider}) {
  const [{lines, busy, done, error, names}, next] = useLevel(db, prefix, pattern)
  const details = useDetails(db, lines)
  const [opened, set] = useState(new Set())
  const turn = folder => {
    const news = new Set(opened)
    if (!news.delete(folder)) news.add(folder)
    set(news)
  }
  const item = {role: "treeitem", tabindex: -1, "aria-level": depth + 1, style: {paddingInlineStart: `${depth * 1.1 + 0.4}em`}}
  return html`${lines.map(l => l.folder !== undefined
    ? html`<div ...${item} key=${l.folder} class="folder" aria-expanded=${opened.has(l.folder)} onClick=${() => turn(l.folder)}>
          <span class="name"><${Bytes} of=${l.rest} /></span><span class="quiet">${count(l.has)}${!done && "+"}</span></div>
        ${opened.has(l.folder) && html`<${Level} key=${l.folder + " "} db=${db} prefix=${l.folder} pattern=${pattern} depth=${depth + 1}
          open=${open} />`}`
    : html`<a ...${item} key=${"=" + l.name} class="leaf" href=${address(db, l.name)} aria-selected=${l.name === open}>
          <span class="name"><${Bytes} of=${l.rest} most=${120} /></span>
          <span class="quiet">${details.get(l.name)?.[0]}</span><span
            class="quiet size">${details.get(l.name)?.[1] != null && size(details.get(l.name)[1])}</span></a>`)}
    ${busy && html`<p class="quiet" role="status">Scanning keys…</p>`}
    ${!busy && !done && html`<button type="button" ...${item} class="go"
      onClick=${next}>Scan more; ${plural(names, "key")} so far</button>`}
    ${done && !error && !lines.length && html`<p class="quiet">${prefix || pattern ? "No matching keys." : "This database is empty."}
      ${wider && html` <button type="button" class="link" onClick=${wider}>Search anywhere in key names</button>`}</p>`}
    <${Fault} of=${error} />`
}

// Tree supports the usual keyboard navigation: up and down move, right opens, and left closes or goes to the parent.
export function Tree({db, pattern, open, wider}) {
  const root = useRef(null)
  const items = () => [...root.current.querySelectorAll("[role=treeitem]")]
  const enter = one => {
    for (const other of items()) other.tabIndex = other === one ? 0 : -1
  }
  useEffect(() => { // keep one row reachable with the tab key
    const watch = new MutationObserver(() => {
      const all = items()
      if (all.length && !all.some(i => i.tabIndex === 0)) all[0].tabIndex = 0
    })
    watch.observe(root.current, {childList: true, subtree: true})
    return () => watch.disconnect()
  }, [])
  const press = event => {
    const one = event.target.closest("[role=treeitem]")
    if (!one || event.ctrlKey || event.altKey || event.metaKey) return
    const all = items(), i = all.indexOf(one), expanded = one.getAttribute("aria-expanded")
    const level = o => Number(o.getAttribute("aria-level"))
    const above = () => all.slice(0, i).reverse().find(o => level(o) < level(one))
    const to = {
      ArrowDown: () => all[i + 1], ArrowUp: () => all[i - 1], Home: () => all[0], End: () => all.at(-1),
      ArrowRight: () => expanded === "false" ? one.click() : expanded && all[i + 1],
      ArrowLeft: () => expanded === "true" ? one.click() : above(),
      Enter: () => one.click(), " ": () => one.click(),
    }[event.key]
    if (!to) return
    event.preventDefault()
    to()?.focus()
  }
  return html`<div class="tree" role="tree" aria-label="Keys" ref=${root} onKeyDown=${press} onFocusIn=${e => enter(e.target)}>
    <${Level} db=${db} prefix="" pattern=${pattern} depth=${0} open=${open} wider=${wider} /></div>`
}
