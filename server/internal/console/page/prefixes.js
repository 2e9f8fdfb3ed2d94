// Memory usage by key prefix, estimated from a sample because a full scan may take too long. A sample would miss the few keys that
// hold much of the memory, so collections are also searched for by type, and each one found counts once.
import {Refused, run} from "./api.js"
import {html, useEffect, useRef} from "./dom.js"
import {about, count, plural, size} from "./figures.js"
import {Database} from "./keys.js"
import {nodes} from "./nodes.js"
import {Bytes, Fault, Table, useAct} from "./parts.js"
import {useShared} from "./shared.js"
import {infoOfAll, parseParts} from "./totals.js"
import {names, portions} from "./walk.js"

const sample = 2000    // sample size, in keys
const patience = 10000 // time limit, in milliseconds
const lines = 50       // prefixes that are shown

const collections = ["list", "stream", "zset", "set", "hash"] // usually the rarest first
const maxPerType = 5000 // collections of one type that are measured
const outlierShare = 0.05 // of the sample's bytes, from which a sampled key is not taken as typical
const maxOutliers = 3     // more such keys are typical after all

// replies runs commands, and throws the first error.
async function replies(commands, db, node) {
  const list = await run(commands, db, node)
  const refused = list.find(r => r instanceof Refused)
  if (refused) throw refused
  return list
}

// measure returns the sizes of keys, omitting those that no longer exist.
async function measure(keys, db) {
  const sizes = await replies(keys.map(key => ["MEMORY", "USAGE", key]), db)
  return keys.map((key, i) => ({key, size: Number(sizes[i])})).filter(k => k.size)
}

// draw measures random keys of a node while goes returns true. stands is the number of keys that each one represents.
async function draw(db, node, has, wanted, goes) {
  let keys = [], drawn = 0
  while (drawn < wanted && goes()) {
    const portion = Math.min(wanted - drawn, 250)
    const picked = await replies(Array.from({length: portion}, () => ["RANDOMKEY"]), db, node)
    keys = [...keys, ...await measure(picked.filter(key => key !== null), db)]
    drawn += portion
  }
  return keys.map(k => ({...k, stands: has / drawn}))
}

// searchCollections measures collections for a limited time, or until the view is closed.
async function searchCollections(db, open) {
  const end = Date.now() + patience
  const goes = () => open.current && Date.now() < end
  const found = new Map()
  for (const type of collections) {
    const limit = found.size + maxPerType
    for await (const some of names("*", db, type)) {
      for (const part of portions(some.slice(0, limit - found.size))) {
        if (goes()) for (const k of await measure(part, db)) found.set(k.key, k)
      }
      if (!goes()) return found
      if (found.size >= limit) break
    }
  }
  return found
}

// combine counts each measured key once, and extrapolates the other sampled keys. Outliers of the sample count once too.
function combine(sampled, measured) {
  const others = sampled.filter(k => !measured.has(k.key))
  const bytes = others.reduce((sum, k) => sum + k.size, 0)
  const outliers = new Map(others.filter(k => k.size > outlierShare * bytes).map(k => [k.key, k]))
  const once = outliers.size <= maxOutliers ? new Map([...measured, ...outliers]) : measured
  return [...[...once.values()].map(k => ({...k, stands: 1})), ...sampled.filter(k => !once.has(k.key))]
}

// databaseBytes returns the size of one copy of a database with that many keys, from the mean size of a key on all nodes. It is 0 if
// the user may not run INFO.
async function databaseBytes(db, keys) {
  const stats = (await infoOfAll("dbstats").catch(() => [])).map(({fields}) => parseParts(fields[`dbstat_${db}`]))
  const sum = part => stats.reduce((total, s) => total + Number(s[part] ?? 0), 0)
  return sum("keys") && keys * sum("bytes") / sum("keys")
}

// look measures all keys of a small database, and a sample of a larger one. It ends early when the view is closed.
async function look(db, open) {
  const end = Date.now() + patience
  const goes = () => open.current && Date.now() < end
  const leaders = await nodes(true)
  const list = await Promise.all(leaders.map(async ({id}) => ({id, has: Number((await replies([["DBSIZE"]], db, id))[0])})))
  const all = list.reduce((sum, n) => sum + n.has, 0)
  if (all > sample) {
    const drawn = await Promise.all(list.filter(n => n.has).map(n => draw(db, n.id, n.has, Math.ceil(sample * n.has / all), goes)))
    const sampled = drawn.flat(), measured = await searchCollections(db, open)
    return {all, sampled: sampled.length, measured: measured.size, keys: combine(sampled, measured), bytes: await databaseBytes(db, all)}
  }
  const seen = new Set()
  for await (const some of names("*", db)) {
    if (!open.current) break
    for (const key of some) if (seen.size < sample) seen.add(key)
  }
  const keys = []
  for (const part of portions([...seen])) if (open.current) keys.push(...await measure(part, db))
  return {whole: true, all: keys.length, keys: keys.map(k => ({...k, stands: 1}))}
}

// byPrefix groups keys by their prefix up to the first colon.
function byPrefix(keys) {
  const groups = new Map()
  for (const {key, size, stands} of keys) {
    const prefix = key.slice(0, key.indexOf(":") + 1)
    const sum = groups.get(prefix) ?? {prefix, bytes: 0, keys: 0}
    groups.set(prefix, {prefix, bytes: sum.bytes + size * stands, keys: sum.keys + stands})
  }
  return [...groups.values()].sort((a, b) => b.bytes - a.bytes)
}

function Sample({db}) {
  const [act, {busy, error, said: found}] = useAct()
  const open = useRef(true)
  useEffect(() => {
    act(() => look(db, open))
    return () => { open.current = false }
  }, [])
  const groups = found ? byPrefix(found.keys) : []
  const explained = groups.reduce((sum, g) => sum + g.bytes, 0)
  const total = Math.max(explained, found?.bytes ?? 0)
  const row = (bytes, keys, name) => [html`<b>${size(bytes)}</b>`, `${(100 * bytes / total).toFixed(1)}\u00a0%`, keys, name]
  const rows = groups.slice(0, lines).map(g => row(g.bytes, about(Math.round(g.keys)), g.prefix ? html`<${Bytes} of=${g.prefix} />` : "none"))
  if (total > explained) rows.push(row(total - explained, "–", html`<i>Unattributed: large keys that were missed</i>`))

  return html`<div class="line"><${Database} /><button type="button" class="main" disabled=${busy} onClick=${() => act(() => look(db, open))}>Take
      another sample</button><span class="quiet" role="status">${busy ? "Sampling keys…" : !found ? ""
        : found.whole ? `All ${plural(found.all, "key")} of the database.`
        : `Estimated from a sample: ${count(found.sampled)} of ${plural(found.all, "key")}, picked at random. ${
          plural(found.measured, "collection")} measured one by one.`}</span></div>
    <${Fault} of=${error} />
    ${groups.length > 0 && html`<${Table} caption="Memory by prefix" heads=${["Memory ", "Share ", "Keys ", "Prefix"]}
      rows=${rows} />`}
    ${groups.length > lines && html`<p class="quiet">and ${plural(groups.length - lines, "smaller prefix", "smaller prefixes")}</p>`}
    ${found && !found.whole && html`<p class="quiet">Sizes include data that is only on disk. The search for big keys below scans every key.</p>`}`
}

export function Prefixes() {
  const {db} = useShared()
  return html`<${Sample} key=${db} db=${db} />`
}
