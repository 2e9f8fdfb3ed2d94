// The change feeds of the selected database, with the consumer lag of their streams.
import {address} from "./address.js"
import {object, one, Refused, run} from "./api.js"
import {html} from "./dom.js"
import {count, size, span} from "./figures.js"
import {Bytes, Fault, Table, Waiting, useLoad} from "./parts.js"
import {useShared} from "./shared.js"

const pollInterval = 3000 // milliseconds

// loadFeeds describes all feeds. Any node answers for the cluster. A feed that the user may not read has only a name and an error.
async function loadFeeds(db) {
  const names = await one(["FEED.LIST"], db)
  const replies = names.length ? await run(names.map(name => ["FEED.INFO", name]), db) : []
  return replies.map((reply, i) => reply instanceof Refused ? {name: names[i], error: reply} : object(reply))
}

function streamRow(db, stream) {
  const state = stream.full ? html`<span class="bad">full: rejects writes</span>` : stream.active ? "active" : "idle"
  const lag = stream.groups > 0 ? [count(stream.lag), span(stream["lag-ms"])] : ["–", "–"]
  return [html`<a href=${address(db, stream.key)}><${Bytes} of=${stream.key} /></a>`, state, count(stream.length), size(stream.bytes),
    count(stream.groups), ...lag]
}

function Feed({db, feed}) {
  if (feed.error) return html`<${Fault} of=${feed.error} />`
  const keys = feed.prefixes.includes("") ? "all keys"
    : html`keys that start with ${feed.prefixes.map((prefix, i) => html`${i > 0 && ", "}<${Bytes} of=${prefix} most=${40} />`)}`
  const limits = [feed.maxlen > 0 && `${count(feed.maxlen)} records per stream`, feed.maxbytes > 0 && `${size(feed.maxbytes)} per stream`,
    feed.quota > 0 && `${size(feed.quota)} of the cache`, feed.retain > 0 && span(feed.retain)].filter(Boolean)
  return html`<p>Records ${keys}. Events: ${feed.events}. Values: ${feed.values}. Retention: ${limits.join(", ") || "unlimited"}.</p>
    ${feed["missing-shards"] > 0 && html`<p class="fault" role="alert">Some shards lack this feed. Repeat FEED.CREATE or FEED.DROP.</p>`}
    <${Table} caption="Streams" heads=${["Stream", "State", "Records ", "Size ", "Groups ", "Lag ", "Oldest unacknowledged "]}
      rows=${feed.streams.map(stream => streamRow(db, object(stream)))} none="No streams." />`
}

export function Feeds() {
  const {db} = useShared()
  const {value, error} = useLoad(() => loadFeeds(db), [db], pollInterval)
  if (!value) return error ? html`<${Fault} of=${error} />` : html`<${Waiting} />`
  return html`<${Fault} of=${error} />${!value.length && html`<p>Database ${db} has no change feeds. A feed records the changes of keys in a
      stream. To try one, run <code>FEED.CREATE changes MAXLEN 10000</code> in the <a href="#shell">command line</a>.</p>`}
    ${value.map(feed => html`<section key=${feed.name}><h2>Feed <${Bytes} of=${feed.name} /></h2><${Feed} db=${db} feed=${feed} /></section>`)}`
}
