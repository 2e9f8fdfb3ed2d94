// The URL fragment that identifies a key. Fragments stay in the browser, so key names do not appear in server logs.
import {fromText} from "./bytes.js"

// encode formats bytes as one part of a fragment.
export const encode = bytes => bytes.replace(/[^A-Za-z0-9_.:~-]/g, c => "%" + c.charCodeAt(0).toString(16).padStart(2, "0"))

export const address = (db, name) => `#keys/${db}/${encode(name)}`

// named is the inverse of encode.
export const named = part => fromText(part).replace(/%([0-9a-fA-F]{2})/g, (_, hex) => String.fromCharCode(parseInt(hex, 16)))
