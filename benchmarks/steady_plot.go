package main

import (
	"bytes"
	"fmt"
	"html"
	"math"
	"os"
	"path/filepath"
	"strconv"
)

// Layout of a plot, in pixels.
const (
	plotWidth   = 860
	plotLeft    = 70
	plotRight   = plotWidth - 20
	plotTop     = 40
	panelHeight = 130
	panelPitch  = panelHeight + 55
)

var seriesColors = []string{"#1f6fb2", "#d1600a", "#8c8c8c"}

func seriesColor(i int) string { return seriesColors[i%len(seriesColors)] }

// plotEvent is a labelled vertical line.
type plotEvent struct {
	second float64
	label  string
}

type plotSeries struct {
	label  string
	points [][2]float64 // second and value; a value of NaN leaves a gap
}

// plotPanel is one chart. All panels of a plot share the time axis.
type plotPanel struct {
	title       string
	logarithmic bool
	series      []plotSeries
}

// writePlot draws a run's latency, keys and disk use over time.
func (s *steadySession) writePlot(t traffic, r *recording, samples []serverSample, events []plotEvent) error {
	perSecond := func(label string, value func(*recordedSecond) float64) plotSeries {
		series := plotSeries{label: label}
		for i, second := range r.seconds[:min(len(r.seconds), int(r.elapsed.Seconds()))] {
			series.points = append(series.points, [2]float64{float64(i) + 0.5, value(second)})
		}
		return series
	}
	sampled := func(label string, value func(serverSample) float64) plotSeries {
		series := plotSeries{label: label}
		for _, sample := range samples {
			series.points = append(series.points, [2]float64{min(max(sample.at.Sub(r.began), 0), r.elapsed).Seconds(), value(sample)})
		}
		return series
	}
	percentile := func(label string, percent float64) plotSeries {
		return perSecond(label, func(second *recordedSecond) float64 { return second.latencies.percentile(percent) })
	}
	first := plotPanel{"latency, ms", true, []plotSeries{percentile("p50", 50), percentile("p99", 99), percentile("maximum", 100)}}
	if s.overload {
		first = plotPanel{"requests per second", false, []plotSeries{perSecond("answered", func(second *recordedSecond) float64 { return float64(second.replies) })}}
	}
	keys := plotPanel{"keys", false, []plotSeries{sampled("stored", func(x serverSample) float64 { return x.keys })}}
	if churn, ok := t.(*churnTraffic); ok {
		keys.series = append(keys.series, sampled("live", func(x serverSample) float64 { return float64(churn.liveKeys(x.at)) }))
	}
	disk := plotPanel{"disk use, MiB", false, []plotSeries{sampled("data and log", func(x serverSample) float64 { return x.diskBytes / (1 << 20) })}}
	if s.evicts {
		disk.series = append(disk.series, sampled("maxdisk", func(serverSample) float64 { return float64(s.dataBytes() >> 20) }))
	}
	if err := os.MkdirAll(s.options.plots, 0o755); err != nil {
		return err
	}
	path := filepath.Join(s.options.plots, fmt.Sprintf("%s-%s-%d.svg", s.name, s.serverName, s.round))
	fmt.Fprintln(os.Stderr, "plot:", path)
	return os.WriteFile(path, drawPlot(s.serverName+": "+s.title, r.elapsed.Seconds(), []plotPanel{first, keys, disk}, events), 0o644)
}

// drawPlot returns an SVG document with the panels below each other.
func drawPlot(title string, seconds float64, panels []plotPanel, events []plotEvent) []byte {
	svg := beginSVG(plotTop + len(panels)*panelPitch)
	drawText(svg, plotLeft, 20, `font-size="15" font-weight="bold"`, title)
	x := func(second float64) float64 { return plotLeft + second/seconds*(plotRight-plotLeft) }
	for i, panel := range panels {
		top := float64(plotTop + i*panelPitch + 20)
		panel.draw(svg, top, x)
		for second, step := 0.0, tickStep(max(seconds, 8)/8); second <= seconds; second += step {
			drawText(svg, x(second), top+panelHeight+16, `text-anchor="middle"`, fmt.Sprint(second, " s"))
		}
		for j, event := range events {
			fmt.Fprintf(svg, `<path d="M%.1f %.0fv%d" stroke="black" stroke-dasharray="3 3"/>`+"\n", x(event.second), top, panelHeight)
			if i == len(panels)-1 {
				drawText(svg, x(event.second)+4, top+panelHeight-6-14*float64(j%2), "", event.label)
			}
		}
	}
	svg.WriteString("</svg>\n")
	return svg.Bytes()
}

func (p plotPanel) draw(svg *bytes.Buffer, top float64, x func(second float64) float64) {
	ticks, scale := p.axis()
	low, high := scale(ticks[0]), scale(ticks[len(ticks)-1])
	y := func(value float64) float64 { return top + panelHeight*(1-(max(scale(value), low)-low)/(high-low)) }
	drawText(svg, plotLeft, top-8, `font-weight="bold"`, p.title)
	for _, tick := range ticks {
		fmt.Fprintf(svg, `<path d="M%d %.1fH%d" stroke="#ddd"/>`+"\n", plotLeft, y(tick), plotRight)
		drawText(svg, plotLeft-6, y(tick)+4, `text-anchor="end"`, strconv.FormatFloat(tick, 'f', -1, 32))
	}
	for i := len(p.series) - 1; i >= 0; i-- { // the first series is drawn on top
		series, color := p.series[i], seriesColor(i)
		drawText(svg, float64(plotRight-100*(len(p.series)-1-i)), top-8, `text-anchor="end" fill="`+color+`"`, series.label)
		fmt.Fprintf(svg, `<path fill="none" stroke="%s" d="`, color)
		command := 'M'
		for _, point := range series.points {
			if math.IsNaN(point[1]) {
				command = 'M'
				continue
			}
			fmt.Fprintf(svg, "%c%.1f %.1f", command, x(point[0]), y(point[1]))
			command = 'L'
		}
		svg.WriteString("\"/>\n")
	}
}

// axis returns at least two ascending ticks that cover the panel's values, and the function that spaces them evenly.
func (p plotPanel) axis() (ticks []float64, scale func(float64) float64) {
	largest := 1.0
	for _, series := range p.series {
		for _, point := range series.points {
			if point[1] > largest {
				largest = point[1]
			}
		}
	}
	next, scale := func(tick float64) float64 { return tick + tickStep(largest/5) }, func(value float64) float64 { return value }
	ticks = []float64{0}
	if p.logarithmic {
		ticks[0], next, scale = 0.1, func(tick float64) float64 { return 10 * tick }, math.Log10
	}
	for ticks[len(ticks)-1] < largest {
		ticks = append(ticks, next(ticks[len(ticks)-1]))
	}
	return ticks, scale
}

// tickStep rounds a step up to 1, 2 or 5 times a power of ten.
func tickStep(step float64) float64 {
	unit := math.Pow(10, math.Floor(math.Log10(step)))
	for _, factor := range []float64{1, 2, 5} {
		if step <= factor*unit {
			return factor * unit
		}
	}
	return 10 * unit
}

// beginSVG returns the start of a document with a white background.
func beginSVG(height int) *bytes.Buffer {
	var svg bytes.Buffer
	fmt.Fprintf(&svg, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="12">`+"\n", plotWidth, height)
	svg.WriteString(`<rect width="100%" height="100%" fill="white"/>` + "\n")
	return &svg
}

func drawText(svg *bytes.Buffer, x, y float64, attributes, text string) {
	fmt.Fprintf(svg, `<text x="%.1f" y="%.1f" %s>%s</text>`+"\n", x, y, attributes, html.EscapeString(text))
}
