// All requests from the page to the server.
import {idleMillis} from "./activity.js"
import {fromText, toText} from "./bytes.js"
import {share, shared} from "./shared.js"

// Refused is an error response or an error reply from the server.
export class Refused extends Error {
  constructor(text, status) {
    super(text)
    this.status = status
  }
}

// The login's key is stored per tab: a cookie alone would also be sent to other servers on this host.
const kept = "larder-key"
const login = "/console/api/login"

// takeKey removes the login's key from the tab, and returns it.
export function takeKey() {
  const key = sessionStorage.getItem(kept)
  sessionStorage.removeItem(kept)
  return key
}

// call sends an HTTP request and returns the decoded response.
export async function call(method, path, body, key = path !== login && sessionStorage.getItem(kept)) {
  let answer, said
  const headers = {"Larder-Console": key || "1", "Larder-Idle": String(idleMillis())}
  if (body !== undefined) headers["Content-Type"] = "application/json"
  try {
    answer = await fetch(path, {
      method, headers, cache: "no-store", credentials: "same-origin", redirect: "error",
      body: body === undefined ? undefined : JSON.stringify(body),
    })
    said = await answer.text()
  } catch {
    share({gone: true})
    throw new Refused("The server is not responding.")
  }
  if (answer.status === 502 || answer.status === 504) share({gone: true}) // from a proxy
  let value
  try {
    value = said ? JSON.parse(said) : {}
  } catch {
    value = {error: said.trim()}
  }
  if (answer.ok && path === login) sessionStorage.setItem(kept, value.key)
  if (answer.ok) return value
  if (answer.status === 401 && shared.door === "open" && path !== "/console/api/me") share({door: "tried"}) // the session has ended
  const more = (value.errors ?? []).map(e => e.message).join(", ")
  throw new Refused(value.error || [value.detail || value.title || `The server returned status ${answer.status}.`,
    more].filter(Boolean).join(": "), answer.status)
}

// argument encodes bytes as a command argument.
function argument(bytes) {
  const text = toText(String(bytes))
  return text === undefined ? {b64: btoa(bytes)} : text
}

// Unless a command names its database, it runs in the user's first one. The selected one may be forbidden.
const post = (commands, db = shared.me?.db, node) =>
  call("POST", "/console/api/run", {db, node, changes: shared.changes, commands: commands.map(c => c.map(argument))})

// ask runs commands, whose arguments are bytes, and returns the raw replies. Keyless commands run on the given node, or else on the
// node that serves the page.
export async function ask(commands, db, node) {
  const {replies} = await post(commands, db, node)
  return replies
}

// plainReply converts a raw reply to bytes, numbers, arrays, pairs for maps, and Refused for errors.
export function plainReply(r) {
  if (typeof r === "string") return fromText(r)
  if (r === null || typeof r !== "object") return r
  if (Array.isArray(r)) return r.map(plainReply)
  if (r.b64 !== undefined) return atob(r.b64)
  if (r.int !== undefined) return BigInt(r.int)
  if (r.map) return r.map.map(pair => pair.map(plainReply))
  if (r.set) return r.set.map(plainReply)
  if (r.error !== undefined) return new Refused(r.error)
  return fromText(r.status ?? r.double ?? r.verbatim ?? "")
}

// run runs commands and returns their plain replies. An error reply becomes a Refused in the result.
export const run = async (commands, db, node) => (await ask(commands, db, node)).map(plainReply)

// timed runs a command, and returns its plain reply and the milliseconds that it took on the server.
export async function timed(command, db) {
  const {replies, took} = await post([command], db)
  return {reply: plainReply(replies[0]), took: took[0]}
}

function throwRefused(reply) {
  if (reply instanceof Refused) throw reply
  return reply
}

// one runs a command, and throws its error.
export const one = async (command, db) => throwRefused((await run([command], db))[0])

// edit runs a command that changes a key, a user or the settings of a database, and throws its error. The server runs it only if
// that still has the state which the user has seen: {type, digest, read, value}, as seenState in edit.go describes.
export async function edit(command, {type, digest, read, value = null}, db = shared.me?.db) {
  const seen = {type, digest, read: read?.map(argument), value: value === null ? null : argument(value)}
  const {replies} = await call("POST", "/console/api/edit", {db, changes: shared.changes, command: command.map(argument), seen})
  throwRefused(plainReply(replies[0]))
}

// readDigest returns the digest of a key's value, by which an edit can name all of it.
export async function readDigest(key, db) {
  const {replies} = await call("POST", "/console/api/digest", {db, key: argument(key)})
  return throwRefused(plainReply(replies[0]))
}

// pairs returns the pairs of a map reply, which may also be a flat array.
export function pairs(reply) {
  if (reply.length === 0 || Array.isArray(reply[0])) return reply
  return Array.from({length: reply.length / 2}, (_, i) => [reply[2 * i], reply[2 * i + 1]])
}

export const object = reply => Object.fromEntries(pairs(reply))

// info parses an INFO reply into its fields.
export function info(text) {
  return Object.fromEntries(text.split(/\r?\n/).filter(l => l && l[0] !== "#").map(l => {
    const colon = l.indexOf(":")
    return [l.slice(0, colon), l.slice(colon + 1)]
  }))
}

// reason formats an error for display.
export function reason(error) {
  const text = error?.message ?? String(error)
  if (!text.startsWith("NOPERM")) return text.replace(/^(ERR|CONSOLE|WRONGPASS) /, "").replace(/^./, c => c.toUpperCase())
  const command = /'([^']+)' (sub)?command/.exec(text)
  if (command) return `No permission for ${command[1].replace("|", " ").toUpperCase()}`
  return /channel/.test(text) ? "No permission for this channel" : /key/.test(text) ? "No permission for this key" : text
}
