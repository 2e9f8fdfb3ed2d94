// A command line with redis-cli's quoting, history and output format.
import {ask, Refused} from "./api.js"
import {split} from "./bytes.js"
import {html, useEffect, useRef, useState} from "./dom.js"
import {shown} from "./reply.js"
import {share, shared, useShared} from "./shared.js"

const most = 200 // replies kept on the page
const lines = [] // input history; not persisted, because it may contain passwords

// transaction holds the commands since MULTI: they are sent together.
let transaction = null

// answer runs a line, and returns what redis-cli would print.
async function answer(line) {
  const args = split(line)
  if (!args) return "Invalid argument(s)\n"
  if (!args.length) return ""
  const word = args[0].toUpperCase()
  if (word === "SELECT" && args.length === 2 && !transaction) {
    const db = Number(args[1])
    if (!/^\d+$/.test(args[1])) return "(error) ERR value is not an integer or out of range\n"
    if (db >= shared.me.databases) return "(error) ERR DB index is out of range\n"
    share({db})
    return "OK\n"
  }
  if (word === "MULTI" && args.length === 1 && !transaction) {
    transaction = [args]
    return "OK\n"
  }
  if (!transaction) return shown((await ask([args], shared.db))[0])
  if (word === "DISCARD") {
    transaction = null
    return "OK\n"
  }
  transaction.push(args)
  if (word !== "EXEC") return "QUEUED\n"
  const sent = transaction
  transaction = null
  const replies = await ask(sent, shared.db)
  const wrong = replies.slice(0, -1).filter(r => r?.error !== undefined)
  return [...wrong, replies.at(-1)].map(r => shown(r)).join("")
}

const past = [] // past commands and replies; kept while other views are open

// forgetShell drops the history, the replies and an open transaction, so that the next user of the page does not get them.
export function forgetShell() {
  lines.length = past.length = 0
  transaction = null
}

export function Shell() {
  const {db, changes} = useShared()
  const [, draw] = useState(0)
  const [typed, type] = useState("")
  const [busy, work] = useState(false)
  const at = useRef(lines.length), draft = useRef(""), end = useRef(null), input = useRef(null)
  useEffect(() => input.current.focus(), [])
  useEffect(() => { if (past.length) end.current.scrollIntoView({block: "nearest"}) }, [past.at(-1)])
  const prompt = `${db ? `[${db}]` : ""}${transaction ? "(TX)" : ""}>`

  const send = async event => {
    event.preventDefault()
    const line = typed.trim()
    if (!line || busy) return
    if (lines.at(-1) !== line) lines.push(line)
    at.current = lines.length
    type("")
    if (line.toLowerCase() === "clear") {
      past.length = 0
      return draw(n => n + 1)
    }
    work(true)
    let said
    try {
      said = await answer(line)
    } catch (error) {
      said = `${error instanceof Refused ? "" : "Error: "}${error.message}\n`
    }
    past.push({prompt, line, said, id: (past.at(-1)?.id ?? 0) + 1})
    past.splice(0, past.length - most)
    work(false)
  }
  const press = event => {
    const step = {ArrowUp: -1, ArrowDown: 1}[event.key]
    if (!step || event.shiftKey) return
    event.preventDefault()
    if (at.current === lines.length) draft.current = typed
    at.current = Math.min(Math.max(at.current + step, 0), lines.length)
    type(at.current === lines.length ? draft.current : lines[at.current])
  }
  return html`<div class="shell">
    ${!changes && html`<p class="quiet">Changes are off: write commands are rejected.</p>`}
    <div class="past" role="log" aria-label="Replies">${past.map(p => html`<div key=${p.id}><p
      class="line-sent">${p.prompt} ${p.line}</p><pre tabindex="0">${p.said}</pre></div>`)}
      <div ref=${end}></div></div>
    <form onSubmit=${send}><label><span class="prompt">${prompt}</span><span class="unseen">Command</span>
      <input ref=${input} value=${typed} onInput=${e => type(e.target.value)} onKeyDown=${press} autocomplete="off" autocapitalize="off"
        autocorrect="off" spellcheck=${false} enterkeyhint="send" placeholder="GET greeting" /></label>
      <button class="main" disabled=${busy}>Run</button></form>
  </div>`
}
