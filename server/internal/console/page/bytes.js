// Names and values are arbitrary bytes. The page represents them as strings with one character per byte, so that they can be sliced,
// compared and used as Map keys. User input goes through fromText, and output through pieces or escape.

const encoder = new TextEncoder()
const decoder = new TextDecoder("utf-8", {fatal: true, ignoreBOM: true})
const ascii = /^[\x00-\x7f]*$/

// fromText encodes text as UTF-8 bytes.
export function fromText(text) {
  if (ascii.test(text)) return text
  return fromArray(encoder.encode(text))
}

function fromArray(array) {
  let bytes = ""
  for (let i = 0; i < array.length; i += 8192) bytes += String.fromCharCode(...array.subarray(i, i + 8192))
  return bytes
}

// toText decodes UTF-8 bytes, or returns undefined if they are invalid.
export function toText(bytes) {
  if (ascii.test(bytes)) return bytes
  try {
    return decoder.decode(Uint8Array.from(bytes, c => c.charCodeAt(0)))
  } catch {
    return undefined
  }
}

// Matches a run of valid UTF-8, or a single invalid byte.
const sequences = new RegExp("((?:[\\x00-\\x7f]|[\\xc2-\\xdf][\\x80-\\xbf]" +
  "|\\xe0[\\xa0-\\xbf][\\x80-\\xbf]|[\\xe1-\\xec\\xee\\xef][\\x80-\\xbf]{2}|\\xed[\\x80-\\x9f][\\x80-\\xbf]" +
  "|\\xf0[\\x90-\\xbf][\\x80-\\xbf]{2}|[\\xf1-\\xf3][\\x80-\\xbf]{3}|\\xf4[\\x80-\\x8f][\\x80-\\xbf]{2})+)|[^]", "g")
// Characters that are invisible or change the text direction, except the two joiners, which occur in ordinary words and emoji.
const hidden = /(?![\u200c\u200d])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\p{Cn}\p{Co}]/u
const runs = new RegExp(`((?:${hidden.source})+)`, "u")
const short = {"\n": "\\n", "\r": "\\r", "\t": "\\t", "\x07": "\\a", "\b": "\\b"}

const escapeByte = c => short[c] ?? "\\x" + c.charCodeAt(0).toString(16).padStart(2, "0")
const escapeAll = bytes => bytes.replace(/[^]/g, escapeByte)

// pieces splits bytes into text, at even indexes, and redis-cli escapes for invalid or invisible characters, at odd indexes.
export function pieces(bytes) {
  const list = [""]
  const add = (part, odd) => {
    if (!part) return
    if (list.length % 2 === (odd ? 0 : 1)) list[list.length - 1] += part
    else list.push(part)
  }
  for (const [one, valid] of bytes.matchAll(sequences)) {
    if (valid === undefined) add(escapeByte(one), true)
    else toText(valid).split(runs).forEach((part, i) => add(i % 2 ? escapeAll(fromText(part)) : part, i % 2))
  }
  return list
}

// plain reports whether the bytes survive a round trip through a text field.
export function plain(bytes) {
  const text = toText(bytes)
  return text !== undefined && !hidden.test(text.replace(/[\n\t]/g, ""))
}

// escape formats bytes on one line. It is the inverse of unescape.
export const escape = bytes => pieces(bytes).map((part, i) => i % 2 ? part : part.replace(/\\/g, "\\\\")).join("")

// unescape parses text with escapes, and throws if one is invalid.
export function unescape(text) {
  const long = {n: "\n", r: "\r", t: "\t", a: "\x07", b: "\b", "\\": "\\", "\"": "\"", "'": "'"}
  return fromText(text).replace(/\\(x[0-9a-fA-F]{2}|[^]|$)/g, (all, what) => {
    if (what.length === 3) return String.fromCharCode(parseInt(what.slice(1), 16))
    if (long[what] === undefined) throw new Error(`${all} is not a valid escape: use \\\\ for a backslash, or \\x and two hex digits for a byte`)
    return long[what]
  })
}

// quote formats bytes as redis-cli does.
export const quote = bytes => `"${bytes.replace(/[^ !#-[\]-~]/g, c => c === "\"" || c === "\\" ? "\\" + c : escapeByte(c))}"`

// split splits a line into arguments as redis-cli does. It returns undefined for an unbalanced or misplaced quote. It avoids \s,
// which matches the byte a0 at the end of "à".
export function split(line) {
  const args = []
  let rest = fromText(line).replace(/^[ \t-\r]+/, "")
  while (rest) {
    const [all] = /^(?:"(?:\\[^]|[^"\\])*"(?=[ \t-\r]|$)|'(?:\\'|\\(?!')|[^'\\])*'(?=[ \t-\r]|$)|[^ \t-\r"'])+/.exec(rest) ?? [""]
    if (!all || /^[^ \t-\r]/.test(rest.slice(all.length))) return undefined
    args.push(all.replace(/"((?:\\[^]|[^"\\])*)"|'((?:\\'|\\(?!')|[^'\\])*)'/g, (_, double, single) => double === undefined
      ? single.replace(/\\'/g, "'")
      : double.replace(/\\(x[0-9a-fA-F]{2}|[^])/g, (_, c) => c.length === 3 ? String.fromCharCode(parseInt(c.slice(1), 16))
        : {n: "\n", r: "\r", t: "\t", b: "\b", a: "\x07"}[c] ?? c)))
    rest = rest.slice(all.length).replace(/^[ \t-\r]+/, "")
  }
  return args
}

// glob returns a pattern that matches exactly these bytes.
export const glob = bytes => bytes.replace(/[*?[\]\\]/g, "\\$&")
