// Held locks, cache loads in progress, and rate limits with recent rejections.
import {address} from "./address.js"
import {object} from "./api.js"
import {html} from "./dom.js"
import {count, span} from "./figures.js"
import {everywhere} from "./nodes.js"
import {Bytes, Fault, Table, Waiting, useLoad} from "./parts.js"

const lists = [
  ["LOCKS", "Locks", "No locks are held.", ["Key", "Owner", "Token ", "Time left ", "Waiters "],
    l => [html`<${Bytes} of=${l.owner} />`, String(l.token), span(l["ms-left"]), count(l.waiting)]],
  ["BUILDS", "Cache loads in progress", "No value is being loaded.", ["Key", "Client", "Elapsed ", "Time left ", "Waiters "],
    l => [String(l.client), span(l["ms-since"]), span(l["ms-left"]), count(l.waiting)]],
  ["LIMITS", "Rate limits with recent rejections", "No recent rejections.", ["Key", "Rejected ", "Last "],
    l => [`about ${count(l.refused)}`, `${span(l["ms-ago"])} ago`]],
]

export function Locks() {
  const {value, error} = useLoad(() => Promise.all(lists.map(([what]) => everywhere(true, "CACHE.LIST", what, "COUNT", 500))), [], 2000)
  if (!value) return error ? html`<${Fault} of=${error} />` : html`<${Waiting} />`
  return html`<${Fault} of=${error} />${lists.map(([what, title, none, heads, cells], i) => html`<h2 key=${what}>${title}</h2>
    <${Table} caption=${title} heads=${heads} none=${none}
      rows=${value[i].map(v => object(v.one)).map(l => [html`<a href=${address(l.db, l.key)}><${Bytes}
        of=${l.key} /></a>${l.db > 0 && html` <small>in database ${l.db}</small>`}`, ...cells(l)])} />`)}`
}
