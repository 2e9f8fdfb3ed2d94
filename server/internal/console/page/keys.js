// The key browser: search, view, edit, and delete by pattern.
import {address, named} from "./address.js"
import {fromText, glob} from "./bytes.js"
import {html, useState} from "./dom.js"
import {Field, useField} from "./editor.js"
import {Key} from "./key.js"
import {share, shared, useShared} from "./shared.js"
import {Sweep} from "./sweep.js"
import {Tree} from "./tree.js"

export const isDatabase = text => /^\d+$/.test(text ?? "") && Number(text) < shared.me?.databases

export function Database() {
  const {db, me} = useShared()
  if (!(me.databases > 1)) return null
  const turn = event => {
    if (!event.target.checkValidity()) return
    if (location.hash.startsWith("#keys/")) location.hash = "keys" // the open key belongs to the previous database
    share({db: Number(event.target.value)})
  }
  return html`<label class="short">Database <input type="number" min="0" max=${me.databases - 1} value=${db} required
    onChange=${turn} /></label>`
}

// New asks for a name. The key's own view then has a form for its first value.
function New({db, close}) {
  const name = useField()
  const go = event => {
    event.preventDefault()
    location.hash = address(db, name.read())
    close()
  }
  return html`<form class="line add" onSubmit=${go}><${Field} label="Name of the new key" field=${name} focus required /><button
    class="main">Continue</button></form>`
}

export function Keys({path}) {
  const {changes, db, round} = useShared()
  const [makes, make] = useState(false)
  const [typed, type] = useState("")
  const [pattern, search] = useState("")
  const [sweeps, sweep] = useState(false)
  const name = path[1]
  const open = name === undefined ? undefined : named(name)
  const find = event => {
    event.preventDefault()
    search(fromText(typed))
  }
  return html`<div class=${open === undefined ? "keys" : "keys open"}>
    <section class="browse" aria-label="Browse">
      <form class="line" onSubmit=${find}>
        <label class="grow">Pattern <input type="search" value=${typed} placeholder="session:*" autocapitalize="off" autocomplete="off"
          spellcheck=${false} onInput=${e => type(e.target.value)} /></label>
        <${Database} />
        <button class="main">Search</button>
        <button type="button" aria-expanded=${sweeps}
          onClick=${() => { search(fromText(typed)); sweep(!sweeps) }}>Delete by pattern…</button>
        ${changes && html`<button type="button" aria-expanded=${makes} onClick=${() => make(!makes)}>New key…</button>`}
      </form>
      ${changes && makes && html`<${New} db=${db} close=${() => make(false)} />`}
      ${sweeps && html`<${Sweep} pattern=${fromText(typed)} db=${db} close=${() => sweep(false)} />`}
      <${Tree} key=${`${db} ${round} ${pattern}`} db=${db} pattern=${pattern} open=${open}
        wider=${pattern && glob(pattern) === pattern && (() => { type(`*${typed}*`); search(`*${pattern}*`) })} />
    </section>
    ${open === undefined ? html`<p class="quiet hint">Select a key to see its value.</p>`
      : !isDatabase(path[0]) ? html`<p class="fault" role="alert">There is no database ${path[0]}. <a href="#keys">Back to all keys</a></p>`
      : html`<${Key} key=${`${db} ${name}`} db=${db} name=${open} />`}
  </div>`
}
