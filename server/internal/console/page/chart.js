// A chart of the last hour. Its heading shows the values under the pointer, or else the latest ones.
import uPlot from "./vendor/uPlot.esm.js"
import {createContext, html, useContext, useEffect, useRef, useState} from "./dom.js"
import {clock, clockWithSeconds} from "./figures.js"

const colour = name => () => getComputedStyle(document.documentElement).getPropertyValue(name)
const strokes = ["first", "second", "third", "fourth", "fifth", "sixth", "seventh", "eighth", "quiet"].map(name => colour("--" + name))

// timeLabels includes the seconds if the ticks are less than a minute apart.
const timeLabels = (_, ticks, __, ___, step) => ticks.map(t => (step < 60 ? clockWithSeconds : clock)(t * 1000))

// Marks has the events that all charts within it show as vertical lines. Each has a time in seconds, and a label.
export const Marks = createContext([])

// sampleSeconds is the time before a sample that it describes.
const sampleSeconds = 10

// drawMarks omits the labels that would overlap.
function drawMarks(plot, marks) {
  const {ctx, bbox: {left, top, width, height}} = plot
  ctx.save()
  ctx.strokeStyle = ctx.fillStyle = colour("--quiet")()
  ctx.lineWidth = devicePixelRatio
  ctx.font = `${10 * devicePixelRatio}px system-ui, sans-serif`
  ctx.textAlign = "left"
  ctx.textBaseline = "top"
  ctx.setLineDash([3, 3])
  let labelsEnd = left
  for (const {time, label} of marks) {
    const x = Math.max(left, Math.min(plot.valToPos(time, "x", true), left + width)) // it may lie just outside the samples
    ctx.beginPath()
    ctx.moveTo(x, top)
    ctx.lineTo(x, top + height)
    ctx.stroke()
    const labelWidth = ctx.measureText(label).width + 6, start = Math.min(x, left + width - labelWidth)
    if (start < labelsEnd) continue
    ctx.fillText(label, start + 3, top)
    labelsEnd = start + labelWidth
  }
  ctx.restore()
}

function draw(place, series, write, top, steps, point, marks) {
  const axis = {stroke: colour("--quiet"), font: "11px system-ui, sans-serif", grid: {stroke: colour("--rule"), width: 1},
    ticks: {show: false}}
  return new uPlot({
    width: place.clientWidth, height: 130, legend: {show: false}, padding: [8, 6, 0, 0],
    cursor: {sync: {key: "hour"}, drag: {x: false, y: false}, points: {size: 5}},
    scales: {y: {range: (_, __, most) => [0, top ?? (most > 0 ? most * 1.08 : 1)]}},
    axes: [{...axis, size: 24, space: 60, values: timeLabels},
      {...axis, size: 56, space: 28, values: (_, at) => at.map(write), ...steps && {incrs: steps}}],
    series: [{}, ...series.map((s, i) => ({label: s.name, stroke: strokes[s.colour ?? i], width: 1.5, points: {show: false}}))],
    hooks: {setCursor: [u => point(u.cursor.idx)], draw: [u => drawMarks(u, marks.current)]},
  }, [[], ...series.map(() => [])], place)
}

// steps, if set, lists the possible distances between the ticks of the vertical axis.
export function Chart({title, times, series, write, top, steps}) {
  const place = useRef(null), plot = useRef(null)
  const [at, point] = useState(null)
  const marks = useRef(null)
  marks.current = useContext(Marks).filter(m => m.time >= times[0] - sampleSeconds)
  useEffect(() => {
    const at = place.current
    const made = plot.current = draw(at, series, write, top, steps, point, marks)
    const watch = new ResizeObserver(() => made.setSize({width: at.clientWidth, height: 130}))
    watch.observe(at)
    const dark = matchMedia("(prefers-color-scheme: dark)")
    const paint = () => made.redraw(false)
    dark.addEventListener("change", paint)
    return () => {
      watch.disconnect()
      dark.removeEventListener("change", paint)
      made.destroy()
    }
  }, [])
  useEffect(() => plot.current.setData([times, ...series.map(s => s.values)]), [times, series, marks.current.length])
  const last = at ?? times.length - 1
  const marked = new Set(marks.current.map(m => m.label))
  const said = series.map(s => {
    const known = s.values.filter(v => v != null)
    return `${s.name || title}: now ${write(s.values.at(-1))}, maximum ${write(known.length ? Math.max(...known) : null)}`
  }).concat([...marked].map(label => "marked: " + label)).join("; ")
  return html`<section class="chart"><h2>${title}
      ${series.map((s, i) => html`<span
        class=${"value of" + (s.colour ?? i)}>${s.name && html`<small>${s.name} </small>`}${write(s.values[last])}</span>`)}
      ${at != null && html`<small class="when">${clock(times[at] * 1000)}</small>`}</h2>
    <div ref=${place} role="img" aria-label=${said}></div></section>`
}
