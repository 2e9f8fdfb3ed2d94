// Runs node-local commands on several nodes and combines the replies.
import {call, Refused, run} from "./api.js"
import {shared} from "./shared.js"

// nodes lists the responsive nodes. With leading, it lists only shard leaders, or just this node outside cluster mode.
export async function nodes(leading) {
  if (leading && !shared.me?.clustered) return [{}]
  try {
    return (await call("GET", "/v1/nodes")).filter(n => n.answers && (!leading || n.leads))
  } catch (error) {
    if (leading || error.status !== 403) throw error
    return [{}] // without access to the admin API, use only this node
  }
}

// onEach runs a command on those nodes, and returns each reply with its node's ID and address. The address is omitted for a single
// node.
export async function onEach(leading, ...command) {
  const list = await nodes(leading)
  return Promise.all(list.map(async ({id, client}) => ({id, reply: (await run([command], undefined, id))[0], node: list.length > 1 ? client : undefined})))
}

// everywhere runs a command that returns an array on those nodes, and concatenates the replies. Each element is paired with its
// node.
export async function everywhere(leading, ...command) {
  const replies = await onEach(leading, ...command)
  const refused = replies.find(r => r.reply instanceof Refused)
  if (refused) throw refused.reply
  return replies.flatMap(({reply, node}) => (reply ?? []).map(one => ({one, node})))
}
