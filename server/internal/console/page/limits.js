// Warnings about certificates and database limits, which each node reports only for itself.
import {info} from "./api.js"
import {span} from "./figures.js"
import {onEach} from "./nodes.js"

const week = 7 * 86400 // seconds before a certificate's expiry at which deploy/alerts.yml warns, too

// limitAlarms returns a sentence for the certificate that expires first, for unusable TLS files, and for each full database.
export async function limitAlarms() {
  const nodes = (await onEach(false, "INFO", "server", "larder", "dbstats"))
    .filter(({reply}) => typeof reply === "string").map(({reply, node}) => ({fields: info(reply), name: node ?? "this node"}))
  const list = []
  const [soonest] = nodes.filter(n => n.fields.tls_certificate_expires > 0)
    .map(n => ({...n, left: n.fields.tls_certificate_expires - n.fields.server_time_usec / 1e6})).sort((a, b) => a.left - b.left)
  if (soonest?.left < week) {
    list.push(`The TLS certificate of ${soonest.name} ${soonest.left > 0 ? `expires in ${span(1000 * soonest.left)}` : "has expired"}. Replace its files.`)
  }
  const unusable = nodes.find(n => n.fields.tls_files_error)
  if (unusable) list.push(`The TLS files of ${unusable.name} are unusable: ${unusable.fields.tls_files_error}`)
  const full = nodes.flatMap(n => Object.entries(n.fields)).filter(([field, text]) => field.startsWith("dbstat_") && /\bfull=1\b/.test(text))
  for (const db of new Set(full.map(([field]) => field.slice("dbstat_".length)))) {
    list.push(`Database ${db} is full: writes that add data are refused. Delete keys, or raise its limit.`)
  }
  return list
}
