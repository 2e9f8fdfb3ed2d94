// Replies as redis-cli shows them on a terminal.
import {fromText, quote, toText} from "./bytes.js"

const list = (items, prefix, mark, none) => {
  if (!items.length) return none + "\n"
  const width = String(items.length).length
  const inner = prefix + " ".repeat(width + 2)
  return items.map((item, i) => `${i ? prefix : ""}${String(i + 1).padStart(width)}${mark} ${item(inner)}`).join("")
}

// below formats a map's value, starting on a new line if it has several lines.
function below(r, prefix) {
  const text = shown(r, prefix)
  return (Array.isArray(r) || r?.set || r?.map) && text.indexOf("\n") < text.length - 1 ? "\n" + prefix + text : text
}

// shown formats a reply, with a trailing newline.
export function shown(r, prefix = "") {
  if (r === null) return "(nil)\n"
  if (typeof r === "boolean") return `(${r})\n`
  if (typeof r === "number") return `(integer) ${r}\n`
  if (typeof r === "string") return quote(fromText(r)) + "\n"
  if (Array.isArray(r)) return list(r.map(x => inner => shown(x, inner)), prefix, ")", "(empty array)")
  if (r.b64 !== undefined) return quote(atob(r.b64)) + "\n"
  if (r.int !== undefined) return `(integer) ${r.int}\n`
  if (r.double !== undefined) return `(double) ${r.double}\n`
  if (r.status !== undefined) return r.status + "\n"
  if (r.verbatim !== undefined) return (toText(fromText(r.verbatim)) ?? r.verbatim).replace(/\r\n/g, "\n") + "\n"
  if (r.set) return list(r.set.map(x => inner => shown(x, inner)), prefix, "~", "(empty set)")
  if (r.map) return list(r.map.map(([k, v]) => inner => shown(k, inner).slice(0, -1) + " => " + below(v, inner)), prefix, "#",
    "(empty hash)")
  return `(error) ${r.error}\n`
}
