// Going through the keys of a database without keeping the server from anything else.
import {Refused, run} from "./api.js"
import {nodes} from "./nodes.js"

const step = 5000 // keys that the server looks at for one answer

// names yields, for each answer, the names that fit the pattern, and the type if one is given. A name may come twice.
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

// portions cuts a list so that each part fits into one request.
export function* portions(list, most = 1000) {
  for (let i = 0; i < list.length; i += most) yield list.slice(i, i + most)
}
