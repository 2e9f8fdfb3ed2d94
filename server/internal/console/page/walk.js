// Iterates over the keys of a database without blocking the server.
import {Refused, run} from "./api.js"
import {nodes} from "./nodes.js"

const step = 5000 // the COUNT of each SCAN

// names yields, for each SCAN reply, the keys that match the pattern and the optional type. A key may appear twice.
export async function* names(match, db, type) {
  for (const {id} of await nodes(true)) {
    let cursor = "0"
    do {
      const [reply] = await run([["SCAN", cursor, "MATCH", match, "COUNT", step, ...type ? ["TYPE", type] : []]], db, id)
      if (reply instanceof Refused) throw reply
      cursor = String(reply[0])
      yield reply[1]
    } while (cursor !== "0")
  }
}

// portions splits a list into parts that each fit into one request.
export function* portions(list, most = 1000) {
  for (let i = 0; i < list.length; i += most) yield list.slice(i, i + most)
}
