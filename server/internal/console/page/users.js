// ACL users and their permissions, and the log of denials.
import {edit, info, object, Refused, run} from "./api.js"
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
  return {line, name, on: rest.includes("on"), open: rest.includes("nopass"), hashes: rest.filter(w => w[0] === "#"),
    rules: rest.filter(w => !own(w)).join(" ")}
}

// rulesOf returns the arguments of ACL SETUSER that apply a form to base. The form was filled from seen, and the parts that it has not
// changed remain those of base. Both are undefined for a new user.
function rulesOf(form, seen, base) {
  const part = name => form[name] === seen?.[name] ? base[name] : form[name]
  const secrets = form.password ? [">" + form.password] : part("open") ? ["nopass"] : base?.hashes ?? []
  return ["reset", part("on") ? "on" : "off", ...secrets, ...words(part("rules"))]
}

const describe = u => `${u.on ? "enabled" : "disabled"}, ${u.open ? "needs no password" : `has ${plural(u.hashes.length, "password")}`}`

// Change is the editor of a user, or of a new one. user is the state when it was opened, and current the latest one.
function Change({user, current, reload, end}) {
  const [act, state] = useAct()
  const first = useRef(null)
  useEffect(() => first.current.focus(), [])
  const [open, ask] = useState(!!user?.open)
  const shown = plain(user?.rules ?? "") // otherwise the field would corrupt the rules, and saving would remove permissions
  const save = async (event, base) => {
    event.preventDefault()
    const data = new FormData(first.current.form), text = name => fromText(data.get(name) ?? "")
    const form = {on: !!data.get("on"), open, password: text("password"), rules: text("rules")}
    const command = ["ACL", "SETUSER", user?.name ?? text("name"), ...rulesOf(form, user, base)]
    if (await act(() => edit(command, {value: base?.line}).finally(reload))) end()
  }
  const differs = state.error && current && current.line !== user.line
  return html`<form class="panel" onSubmit=${e => save(e, user)} onKeyDown=${e => e.key === "Escape" && end()}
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
    <p class="does"><button class="main" disabled=${state.busy || !shown}>Save</button>
      <button type="button" onClick=${end}>Cancel</button></p>
    <${Fault} of=${state.error} />
    ${differs && html`<p>The user is now ${describe(current)}${current.hashes.join() !== user.hashes.join() && " (changed)"}, and has these
        rules: <code><${Bytes} of=${current.rules} most=${2000} /></code></p>
      <button type="button" class="danger" onClick=${e => save(e, current)}>Apply my changes to this user</button>`}</form>`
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
  const [edited, open] = useState(null) // {user}, which is undefined for a new one
  const [act, state] = useAct()
  const {value, error, reload} = useLoad(() => run([["ACL", "LIST"], ["ACL", "LOG", 50], ["INFO", "userstats"]]), [], 10000)
  if (!value) return error ? html`<${Fault} of=${error} />` : html`<${Waiting} />`
  const [list, log, usage] = value
  const users = list instanceof Refused ? [] : list.map(read)
  const remove = u => act(() => edit(["ACL", "DELUSER", u.name], {value: u.line}).finally(reload))
  const row = u => [
    html`<b><${Bytes} of=${u.name} /></b>${fromText(me.user) === u.name && html` <small>you</small>`}`, u.on ? "enabled" : "disabled",
    u.open ? html`<span class=${u.on ? "bad" : ""}>none needed</span>` : u.hashes.length ? plural(u.hashes.length, "password") : "none set",
    html`<code class="rules"><${Bytes} of=${u.rules} most=${1000} /></code>`,
    ...changes ? [html`<span class="does"><button type="button" onClick=${() => open({user: u})}>Edit</button>
      ${u.name !== "default" && html`<${Sure} item=${u.line} label="Delete" ask=${`Delete the user ${shortText(u.name)}?`} yes="Yes"
        busy=${state.busy} act=${() => remove(u)} />`}</span>`] : [],
  ]
  return html`<${Fault} of=${error || state.error} />
    ${list instanceof Refused ? html`<${Fault} of=${list} />` : html`<${Table} caption="Users"
      heads=${["User", "State", "Password", "Rules", ...changes ? ["Actions"] : []]} ids=${users.map(u => u.name)} rows=${users.map(row)} />`}
    ${changes && (edited === null ? html`<button type="button" class="main" onClick=${() => open({})}>New user</button>`
      : html`<${Change} key=${edited.user?.line} user=${edited.user} current=${users.find(u => u.name === edited.user?.name)}
        reload=${reload} end=${() => open(null)} />`)}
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
