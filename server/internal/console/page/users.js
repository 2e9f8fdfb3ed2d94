// ACL users and their permissions, and the log of denials.
import {info, object, one, Refused, run} from "./api.js"
import {fromText, plain, toText} from "./bytes.js"
import {html, useEffect, useRef, useState} from "./dom.js"
import {count, micros, moment, plural} from "./figures.js"
import {Bytes, Fault, Sure, Table, Waiting, shortText, useAct, useLoad} from "./parts.js"
import {useShared} from "./shared.js"

// words splits rules at spaces, except inside a selector's parentheses. It avoids \S, which would split at the byte a0 at the end of
// "à".
const words = rules => rules.match(/\([^)]*\)|[^ \t-\r]+/g) ?? []

// read parses a line of ACL LIST: "user NAME on #hash … ~* +@all".
function read(line) {
  const [, name, ...rest] = words(line)
  const own = w => w === "on" || w === "off" || w === "nopass" || w[0] === "#" || w === "sanitize-payload"
  return {name, on: rest.includes("on"), open: rest.includes("nopass"), hashes: rest.filter(w => w[0] === "#"),
    rules: rest.filter(w => !own(w)).join(" ")}
}

function Change({user, end}) {
  const [act, state] = useAct()
  const first = useRef(null)
  useEffect(() => first.current.focus(), [])
  const [open, ask] = useState(!!user?.open)
  const shown = plain(user?.rules ?? "") // otherwise the field would corrupt the rules, and saving would remove permissions
  const save = async event => {
    event.preventDefault()
    const form = new FormData(event.target), text = name => fromText(form.get(name) ?? "")
    const password = text("password")
    const secrets = open ? ["nopass"] : password ? [">" + password] : user?.hashes ?? []
    const name = user?.name ?? text("name")
    const saved = await act(async () => {
      if (!user && (await one("ACL", "LIST")).some(line => read(line).name === name)) {
        throw new Error(`The user ${shortText(name)} already exists. Choose another name, or edit that user.`)
      }
      await one("ACL", "SETUSER", name, "reset", form.get("on") ? "on" : "off", ...secrets, ...words(text("rules")))
    })
    if (saved) end(true)
  }
  return html`<form class="panel" onSubmit=${save} onKeyDown=${e => e.key === "Escape" && end()}
    aria-label=${user ? "Edit user" : "New user"}>
    ${user ? html`<h3><${Bytes} of=${user.name} /></h3>
      <input autocomplete="username" hidden readonly value=${toText(user.name) ?? ""} />` // for password managers
      : html`<label>Name <input name="name" required pattern="\\S+" ref=${first} autocomplete="off" autocapitalize="off"
        spellcheck=${false} /></label>`}
    <label class="tick"><input type="checkbox" name="on" defaultChecked=${user?.on ?? true} ref=${user && first} /> enabled</label>
    <label class="tick"><input type="checkbox" checked=${open} onChange=${e => ask(e.target.checked)} /> needs no password</label>
    ${!open && html`<label>${user?.hashes.length ? "New password (leave empty to keep it)" : "Password"}
      <input name="password" type="password" autocomplete="new-password" required=${!user?.hashes.length} /></label>`}
    ${shown ? html`<label>Rules <textarea name="rules" rows="3" spellcheck=${false} autocapitalize="off"
      defaultValue=${toText(user?.rules ?? "~app:* &* +@read")}></textarea></label>`
      : html`<p class="fault" role="alert">These rules contain binary data, so this user can only be changed with ACL SETUSER.</p>`}
    <p class="quiet"><code>~app:*</code> these keys, <code>%R~*</code> all keys for reading, <code>&*</code> all channels,${" "}
      <code>+@read</code> read commands, <code>+get</code> one command, <code>-@dangerous</code> no dangerous commands,${" "}
      <code>db=1,2</code> these databases, <code>max-connections=50</code> and <code>max-commands-per-second=1000</code> limits per node.</p>
    <button class="main" disabled=${state.busy || !shown}>Save</button> <button type="button" onClick=${() => end()}>Cancel</button>
    <${Fault} of=${state.error} /></form>`
}

// usageRows converts INFO userstats, whose user names are percent-encoded, to the rows of a table.
function usageRows(text) {
  return Object.entries(info(text)).map(([field, line]) => {
    const name = field.slice("userstat_".length).replace(/%(..)/g, (_, hex) => String.fromCharCode(parseInt(hex, 16)))
    const u = Object.fromEntries(line.split(",").map(part => part.split("=")))
    const limit = n => n === "0" ? "none" : count(n)
    return [html`<b><${Bytes} of=${name} /></b>`, count(u.connections), limit(u.max_connections), count(u.rejected_connections),
      count(u.commands), limit(u.max_commands_per_second), count(u.delayed_commands), micros(Number(u.delay_usec))]
  })
}

export function Users() {
  const {changes, me} = useShared()
  const [edited, edit] = useState(null) // a user's name; "": a new one
  const [act, state] = useAct()
  const {value, error, reload} = useLoad(() => run([["ACL", "LIST"], ["ACL", "LOG", 50], ["INFO", "userstats"]]), [], 10000)
  if (!value) return error ? html`<${Fault} of=${error} />` : html`<${Waiting} />`
  const [list, log, usage] = value
  const users = list instanceof Refused ? [] : list.map(read)
  const remove = name => act(async () => {
    await one("ACL", "DELUSER", name)
    reload()
  })
  const end = saved => {
    edit(null)
    if (saved) reload()
  }
  const row = u => [
    html`<b><${Bytes} of=${u.name} /></b>${fromText(me.user) === u.name && html` <small>you</small>`}`, u.on ? "enabled" : "disabled",
    u.open ? html`<span class=${u.on ? "bad" : ""}>none needed</span>` : u.hashes.length ? plural(u.hashes.length, "password") : "none set",
    html`<code class="rules"><${Bytes} of=${u.rules} most=${1000} /></code>`,
    ...changes ? [html`<span class="does"><button type="button" onClick=${() => edit(u.name)}>Edit</button>
      ${u.name !== "default" && html`<${Sure} item=${u.name} label="Delete" ask=${`Delete the user ${shortText(u.name)}?`} yes="Yes"
        busy=${state.busy} act=${() => remove(u.name)} />`}</span>`] : [],
  ]
  return html`<${Fault} of=${error || state.error} />
    ${list instanceof Refused ? html`<${Fault} of=${list} />` : html`<${Table} caption="Users"
      heads=${["User", "State", "Password", "Rules", ...changes ? ["Actions"] : []]} ids=${users.map(u => u.name)} rows=${users.map(row)} />`}
    ${changes && (edited === null ? html`<button type="button" class="main" onClick=${() => edit("")}>New user</button>`
      : html`<${Change} key=${edited} user=${users.find(u => u.name === edited)} end=${end} />`)}
    <h2>Usage on this node</h2>
    ${usage instanceof Refused ? html`<${Fault} of=${usage} />` : html`<${Table} caption="Usage" rows=${usageRows(usage)}
      heads=${["User", "Connections ", "Limit ", "Refused ", "Commands ", "Limit per second ", "Delayed ", "Total delay "]} />`}
    <h2>Recent denials</h2>
    ${log instanceof Refused ? html`<${Fault} of=${log} />` : html`<${Table} caption="Recent denials" none="No recent denials."
      heads=${["When", "User", "Reason", "Object", "Count "]}
      rows=${log.map(object).map(l => [moment(Date.now() - 1000 * Number(l["age-seconds"])), html`<${Bytes} of=${l.username} />`,
        {auth: "wrong password", command: "no permission for the command", key: "no permission for the key",
          channel: "no permission for the channel", database: "no permission for the database"}[l.reason] ?? l.reason,
        l.reason === "auth" ? "" : html`<code><${Bytes} of=${l.object} /></code>`, String(l.count)])} />`}`
}
