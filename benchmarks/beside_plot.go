package main

import (
	"bytes"
	"fmt"
	"math"
	"slices"
)

// Layout of the beside benchmark's plot, in pixels. Each event has a row, and each kind of request a logarithmic axis.
const (
	eventLabelWidth = 120
	eventHeight     = 24
	firstEventY     = 76
	serverOffset    = 7 // between the marks in a row
	decadeWidth     = 80
	axisPitch       = 380
)

var latencyTicks = []float64{0.1, 1, 10, 100, 1000}

// plot returns an SVG document with the median and the range of each p99.
func (r *besideReport) plot() []byte {
	events := distinct(r.Rows, func(w besideRow) string { return w.Event })
	servers := distinct(r.Rows, func(w besideRow) string { return w.Server })
	rowY := func(event string) float64 { return float64(firstEventY + eventHeight*slices.Index(events, event)) }
	bottom := firstEventY + eventHeight*len(events)

	svg := beginSVG(bottom + 20)
	for i, server := range servers {
		drawText(svg, float64(eventLabelWidth+120*i), 22, `font-weight="bold" fill="`+seriesColor(i)+`"`, "● "+server)
	}
	for _, event := range events {
		drawText(svg, eventLabelWidth-12, rowY(event)+4, `text-anchor="end"`, event)
	}
	for i, c := range []besideColumn{
		{title: "p99 of a hot GET, ms", value: func(s besideSample) float64 { return s.HotGet.P99 }},
		{title: "p99 of SET, ms", value: func(s besideSample) float64 { return s.Set.P99 }},
	} {
		axis := latencyAxis{left: float64(eventLabelWidth + i*axisPitch)}
		axis.draw(svg, c.title, bottom)
		for _, w := range r.Rows {
			server := slices.Index(servers, w.Server)
			y := rowY(w.Event) + serverOffset*(float64(server)-float64(len(servers)-1)/2)
			axis.mark(svg, y, column(w.Samples, c.value), seriesColor(server))
		}
	}
	svg.WriteString("</svg>\n")
	return svg.Bytes()
}

// latencyAxis is a horizontal axis with latencyTicks. Values beyond them are drawn at its ends.
type latencyAxis struct{ left float64 }

func (a latencyAxis) x(ms float64) float64 {
	low, high := latencyTicks[0], slices.Max(latencyTicks)
	return a.left + decadeWidth*math.Log10(min(max(ms, low), high)/low)
}

func (a latencyAxis) draw(svg *bytes.Buffer, title string, bottom int) {
	drawText(svg, a.left, firstEventY-eventHeight, `font-weight="bold"`, title)
	for _, tick := range latencyTicks {
		fmt.Fprintf(svg, `<path d="M%.1f %dV%d" stroke="#ddd"/>`+"\n", a.x(tick), firstEventY-eventHeight/2, bottom-eventHeight/2)
		drawText(svg, a.x(tick), float64(bottom+4), `text-anchor="middle"`, fmt.Sprint(tick))
	}
}

func (a latencyAxis) mark(svg *bytes.Buffer, y float64, samples []float64, color string) {
	fmt.Fprintf(svg, `<path d="M%.1f %.1fH%.1f" stroke="%s"/>`+"\n", a.x(slices.Min(samples)), y, a.x(slices.Max(samples)), color)
	fmt.Fprintf(svg, `<circle cx="%.1f" cy="%.1f" r="3.5" fill="%s"/>`+"\n", a.x(median(samples)), y, color)
}
