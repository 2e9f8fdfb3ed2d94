package main

import (
	"bytes"
	"fmt"
	"html"
	"math"
	"slices"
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

type plotSeries struct {
	label  string
	points [][2]float64 // position and value; a value of NaN leaves a gap
	ranges [][2]float64 // the lowest and the highest sample of each point, or nil
}

// plotPanel is one chart. All panels of a plot share the horizontal axis.
type plotPanel struct {
	title       string
	logarithmic bool
	series      []plotSeries
}

// plotTick labels a position on the horizontal axis.
type plotTick struct {
	position float64
	label    string
}

// drawPlot returns an SVG document with the panels below each other. The horizontal axis has the positions from left to right.
func drawPlot(title string, left, right float64, ticks []plotTick, panels []plotPanel) []byte {
	svg := beginSVG(plotTop + len(panels)*panelPitch)
	drawText(svg, plotLeft, 20, `font-size="15" font-weight="bold"`, title)
	x := func(position float64) float64 { return plotLeft + (position-left)/(right-left)*(plotRight-plotLeft) }
	for i, panel := range panels {
		top := float64(plotTop + i*panelPitch + 20)
		panel.draw(svg, top, x)
		for _, tick := range ticks {
			drawText(svg, x(tick.position), top+panelHeight+16, `text-anchor="middle"`, tick.label)
		}
	}
	svg.WriteString("</svg>\n")
	return svg.Bytes()
}

func (p plotPanel) draw(svg *bytes.Buffer, top float64, x func(position float64) float64) {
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
		for j, r := range series.ranges {
			point := series.points[j]
			fmt.Fprintf(svg, `<path d="M%.1f %.1fV%.1f" stroke="%s"/>`+"\n", x(point[0]), y(r[0]), y(r[1]), color)
			fmt.Fprintf(svg, `<circle cx="%.1f" cy="%.1f" r="3.5" fill="%s"/>`+"\n", x(point[0]), y(point[1]), color)
		}
	}
}

// axis returns at least two ascending ticks that cover the panel's values, and the function that spaces them evenly.
func (p plotPanel) axis() (ticks []float64, scale func(float64) float64) {
	largest := 1.0
	for _, series := range p.series {
		for _, point := range slices.Concat(series.points, series.ranges) {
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
