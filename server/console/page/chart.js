// A chart of the last hour. Its heading shows the values under the pointer, or else the latest ones.
import uPlot from "./vendor/uPlot.esm.js"
import {html, useEffect, useRef, useState} from "./dom.js"
import {clock, clockWithSeconds} from "./figures.js"

const colour = name => () => getComputedStyle(document.documentElement).getPropertyValue(name)
const strokes = ["first", "second", "third", "fourth", "fifth", "sixth", "seventh", "eighth", "quiet"].map(name => colour("--" + name))

// timeLabels includes the seconds if the ticks are less than a minute apart.
const timeLabels = (_, ticks, __, ___, step) => ticks.map(t => (step < 60 ? clockWithSeconds : clock)(t * 1000))

function draw(place, series, write, top, steps, point) {
  const axis = {stroke: colour("--quiet"), font: "11px system-ui, sans-serif", grid: {stroke: colour("--rule"), width: 1},
    ticks: {show: false}}
  return new uPlot({
    width: place.clientWidth, height: 130, legend: {show: false}, padding: [8, 6, 0, 0],
    cursor: {sync: {key: "hour"}, drag: {x: false, y: false}, points: {size: 5}},
    scales: {y: {range: (_, __, most) => [0, top ?? (most > 0 ? most * 1.08 : 1)]}},
    axes: [{...axis, size: 24, space: 60, values: timeLabels},
      {...axis, size: 56, space: 28, values: (_, at) => at.map(write), ...steps && {incrs: steps}}],
    series: [{}, ...series.map((s, i) => ({label: s.name, stroke: strokes[s.colour ?? i], width: 1.5, points: {show: false}}))],
    hooks: {setCursor: [u => point(u.cursor.idx)]},
  }, [[], ...series.map(() => [])], place)
}

// steps, if set, lists the possible distances between the ticks of the vertical axis.
export function Chart({title, times, series, write, top, steps}) {
  const place = useRef(null), plot = useRef(null)
  const [at, point] = useState(null)
  useEffect(() => {
    const at = place.current
    const made = plot.current = draw(at, series, write, top, steps, point)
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
  useEffect(() => plot.current.setData([times, ...series.map(s => s.values)]), [times, series])
  const last = at ?? times.length - 1
  const said = series.map(s => {
    const known = s.values.filter(v => v != null)
    return `${s.name || title}: now ${write(s.values.at(-1))}, maximum ${write(known.length ? Math.max(...known) : null)}`
  }).join("; ")
  return html`<section class="chart"><h2>${title}
      ${series.map((s, i) => html`<span
        class=${"value of" + (s.colour ?? i)}>${s.name && html`<small>${s.name} </small>`}${write(s.values[last])}</span>`)}
      ${at != null && html`<small class="when">${clock(times[at] * 1000)}</small>`}</h2>
    <div ref=${place} role="img" aria-label=${said}></div></section>`
}
