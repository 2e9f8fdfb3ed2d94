// The clients of all nodes, from CLIENT LIST. Their names are untrusted, so each is displayed through Bytes.
import {Refused, run} from "./api.js"
import {html, useState} from "./dom.js"
import {count, plural, size, span} from "./figures.js"
import {onEach} from "./nodes.js"
import {Bytes, Fault, Sure, Table, Waiting, useAct, useLoad} from "./parts.js"
import {useShared} from "./shared.js"

const portion = 100 // rows added by "Show more"

// read parses CLIENT LIST. A value may contain a space, as in the path of a socket.
const read = text => text.split("\n").filter(Boolean).map(line => Object.fromEntries(line.split(/ (?=[a-z-]+=)/).map(field => {
  const at = field.indexOf("=")
  return [field.slice(0, at), field.slice(at + 1)]
})))

async function load() {
  const replies = await onEach(false, "CLIENT", "LIST")
  const refused = replies.find(r => r.reply instanceof Refused)
  if (refused) throw refused.reply
  return distinct(replies.map(({reply, node, id}) => read(reply).map(client => ({...client, node, on: id}))))
}

// distinct merges the nodes' lists, so that each client appears once, on the node to which it is connected.
function distinct(lists) {
  const byID = new Map()
  // After a move or a spread, the master's list contains those of the other nodes. The shorter list is then the client's own.
  for (const client of lists.sort((a, b) => b.length - a.length).flat()) byID.set(`${client.id} ${client.addr}`, client)
  const clients = [...byID.values()]
  const connected = new Set(clients.filter(c => !c.forwarded).map(c => c.addr))
  return clients.filter(c => !c.forwarded || !connected.has(c.addr))
}

const command = c => c.cmd === "NULL" ? "" : c.cmd.replace("|", " ").toUpperCase()

// Each column has a heading, a sort key, and a function that displays the key.
const columns = [
  {head: "Address", by: c => c.addr, shows: text => html`<${Bytes} of=${text} />`},
  {head: "Name", by: c => c.name, shows: text => text && html`<${Bytes} of=${text} />`},
  {head: "User", by: c => c.user, shows: text => html`<${Bytes} of=${text} />`},
  {head: "Library", by: c => [c["lib-name"], c["lib-ver"]].filter(Boolean).join(" "), shows: text => text && html`<${Bytes} of=${text} />`},
  {head: "Connected for ", by: c => Number(c.age), shows: s => span(1000 * s)},
  {head: "Idle for ", by: c => Number(c.idle), shows: s => span(1000 * s)},
  {head: "Last command", by: command, shows: text => text && html`<code><${Bytes} of=${text} /></code>`},
  {head: "Memory ", by: c => Number(c["tot-mem"]), shows: size},
]
const onNode = {head: "On node", by: c => c.node, shows: text => text}
const words = new Intl.Collator("en", {numeric: true})
const compare = (a, b) => typeof a === "number" ? a - b : words.compare(a, b)

// close ends a client's connection. The client may connect again.
async function close({id, addr, on}) {
  const [reply] = await run([["CLIENT", "KILL", "ID", id, "ADDR", addr]], undefined, on) // after a restart, the ID is another client's
  if (reply instanceof Refused) throw reply
  if (reply === 0) throw new Error("The connection was already closed.")
}

export function Clients() {
  const {value, error, reload} = useLoad(load, [], 10000)
  const {changes} = useShared()
  const [act, closing] = useAct()
  const [order, sort] = useState({column: columns.length - 1, down: true})
  const [most, show] = useState(portion)
  if (!value) return error ? html`<${Fault} of=${error} />` : html`<${Waiting} />`
  const all = value.some(c => c.node) ? [...columns, onNode] : columns
  const by = (all[order.column] ?? columns[0]).by
  const list = value.map(client => ({client, key: by(client)})).sort((a, b) => order.down ? compare(b.key, a.key) : compare(a.key, b.key))
  // Numbers sort in descending order first, and text in ascending order.
  const turn = column => sort({column, down: column === order.column ? !order.down : all[column].head.endsWith(" ")})
  const shown = list.slice(0, most).map(({client}) => client), id = client => `${client.on} ${client.id}`
  const end = client => html`<${Sure} item=${id(client)} label="Close" ask=${`Close the connection from ${client.addr}?`} yes="Close it" busy=${closing.busy}
    act=${() => act(() => close(client)).then(reload)} />`
  return html`<${Fault} of=${error ?? closing.error} />
    <p class="quiet">${plural(value.length, "client")}. A client that does not read its replies can use a lot of memory. ${!changes
      && "To close connections, switch changes on."}</p>
    <${Table} caption="Clients" heads=${[...all.map(c => c.head), ...changes ? [""] : []]} order=${order} turn=${turn} none="There are no clients."
      ids=${shown.map(id)} rows=${shown.map(client => [...all.map(c => c.shows(c.by(client))), ...changes ? [end(client)] : []])} />
    ${list.length > most && html`<button type="button" onClick=${() => show(most + portion)}>Show more: ${
      count(list.length - most)} remaining</button>`}`
}
