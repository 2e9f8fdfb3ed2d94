// Formatting of numbers and times. A non-breaking space separates a number from its unit.

const fixed = (n, digits) => n.toFixed(digits).replace(/\.?0+$/, match => match.startsWith(".") ? "" : match)

// count formats an integer with thousands separators.
export const count = n => String(n).replace(/\B(?=(\d{3})+$)/g, "\u202f")

// about abbreviates a number: 950, 12.3k, 4M.
export function about(n) {
  if (n == null) return "–"
  for (const [size, unit] of [[1e9, "G"], [1e6, "M"], [1e3, "k"]]) {
    if (n >= size * 0.9995) return fixed(n / size, n < 99.95 * size ? 1 : 0) + unit
  }
  return fixed(n, n < 10 ? 1 : 0)
}

export const percent = v => v == null ? "–" : `${v.toFixed(1).replace(".0", "")}\u00a0%`

// size formats a number of bytes in powers of 1024, which "mb" and "gb" mean in directives.
export function size(bytes) {
  if (bytes == null) return "–"
  let n = Number(bytes), unit = 0
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"]
  while (n >= 1023.5 && unit < units.length - 1) {
    n /= 1024
    unit++
  }
  return `${fixed(n, unit && n < 99.95 ? 1 : 0)}\u00a0${units[unit]}`
}

// micros formats a duration in microseconds.
export function micros(us) {
  if (us == null) return "–"
  if (us < 999.5) return `${fixed(us, us < 10 ? 1 : 0)}\u00a0µs`
  if (us < 999500) return `${fixed(us / 1e3, us < 99950 ? 1 : 0)}\u00a0ms`
  return span(us / 1e3)
}

// span formats a duration in milliseconds, using its two largest units.
export function span(ms) {
  let s = Math.max(Number(ms), 0) / 1000
  if (s < 60) return `${fixed(s, s < 10 ? 1 : 0)}\u00a0s`
  s = Math.round(s)
  const parts = [["d", 86400], ["h", 3600], ["min", 60], ["s", 1]]
  const first = parts.findIndex(([, length]) => s >= length)
  const said = []
  for (const [unit, length] of parts.slice(first, first + 2)) {
    if (s >= length) said.push(`${Math.floor(s / length)}\u00a0${unit}`)
    s %= length
  }
  return said.join(" ")
}

const two = n => String(n).padStart(2, "0")
const day = d => `${d.getFullYear()}-${two(d.getMonth() + 1)}-${two(d.getDate())}`
export const clock = ms => {
  const d = new Date(ms)
  return `${two(d.getHours())}:${two(d.getMinutes())}`
}
export const clockWithSeconds = ms => `${clock(ms)}:${two(new Date(ms).getSeconds())}`

// moment formats a Unix time in milliseconds, omitting the date if it is today.
export function moment(ms) {
  const d = new Date(Number(ms))
  const time = clockWithSeconds(d)
  return day(d) === day(new Date()) ? time : `${day(d)} ${time}`
}
export const plural = (n, one, many = one + "s") => `${count(n)} ${Number(n) === 1 ? one : many}`

// estimate describes the progress of a backup, a copy or a repair.
export const estimate = e => `${e.percent}%${e.remaining ? `, about ${span(1000 * e.remaining)} left` : ""}`
