package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
)

// costReport has the results of the cost benchmark, with the samples of all rounds.
type costReport struct {
	Setup    string    `json:"setup"`
	Realtime bool      `json:"realtime"` // the generator has preempted the servers
	Rows     []costRow `json:"rows"`
}

// costRow has the results of one server on one shape.
type costRow struct {
	Shape   string       `json:"shape"`
	Server  string       `json:"server"`
	Samples []costSample `json:"samples"`
}

// costSample is one round. CPU times and context switches are per request.
type costSample struct {
	NodesCPU     float64 `json:"nodes_cpu_us"`
	BusiestCPU   float64 `json:"busiest_process_cpu_us"`
	MachineCPU   float64 `json:"machine_cpu_us"` // with the generator and the kernel's threads
	GeneratorCPU float64 `json:"generator_cpu_us"`
	Switches     float64 `json:"context_switches"`
	GetP50       float64 `json:"get_p50_ms"`
	GetP99       float64 `json:"get_p99_ms"`
	SetP50       float64 `json:"set_p50_ms"`
	SetP99       float64 `json:"set_p99_ms"`
}

var costColumns = []struct {
	title     string
	plotTitle string // empty if the plot omits it
	value     func(costSample) float64
}{
	{"CPU time of the nodes", "CPU time of all nodes per request, µs", func(s costSample) float64 { return s.NodesCPU }},
	{"of the busiest process", "", func(s costSample) float64 { return s.BusiestCPU }},
	{"of the machine", "", func(s costSample) float64 { return s.MachineCPU }},
	{"of the generator", "", func(s costSample) float64 { return s.GeneratorCPU }},
	{"context switches", "", func(s costSample) float64 { return s.Switches }},
	{"`GET` p50", "", func(s costSample) float64 { return s.GetP50 }},
	{"`GET` p99", "p99 of GET, ms", func(s costSample) float64 { return s.GetP99 }},
	{"`SET` p50", "", func(s costSample) float64 { return s.SetP50 }},
	{"`SET` p99", "p99 of SET, ms", func(s costSample) float64 { return s.SetP99 }},
}

func (w costRow) line() string {
	cells := []string{w.Shape, w.Server}
	for _, c := range costColumns {
		cells = append(cells, medianAndRange(column(w.Samples, c.value)))
	}
	return "| " + strings.Join(cells, " | ") + " |"
}

func (r *costReport) print(out io.Writer) {
	fmt.Fprintln(out, r.Setup)
	if !r.Realtime {
		fmt.Fprintln(out, "The generator was not permitted real-time priority, so the latencies include its waits for a CPU.")
	}
	fmt.Fprint(out, "\n| nodes × shards | server |")
	for _, c := range costColumns {
		fmt.Fprintf(out, " %s |", c.title)
	}
	fmt.Fprintf(out, "\n|%s\n", strings.Repeat("---|", 2+len(costColumns)))
	for _, w := range r.Rows {
		fmt.Fprintln(out, w.line())
	}
}

// plot returns an SVG document with the medians and ranges of some columns, over the shapes.
func (r *costReport) plot() []byte {
	shapes := distinct(r.Rows, func(w costRow) string { return w.Shape })
	servers := distinct(r.Rows, func(w costRow) string { return w.Server })
	var panels []plotPanel
	for _, c := range costColumns {
		if c.plotTitle == "" {
			continue
		}
		panel := plotPanel{title: c.plotTitle, series: make([]plotSeries, len(servers))}
		for _, w := range r.Rows {
			series, values := &panel.series[slices.Index(servers, w.Server)], column(w.Samples, c.value)
			series.label = w.Server
			series.points = append(series.points, [2]float64{float64(slices.Index(shapes, w.Shape)), median(values)})
			series.ranges = append(series.ranges, [2]float64{slices.Min(values), slices.Max(values)})
		}
		panels = append(panels, panel)
	}
	var ticks []plotTick
	for i, shape := range shapes {
		ticks = append(ticks, plotTick{float64(i), shape})
	}
	return drawPlot("The cost of a request, by nodes × shards", -0.5, float64(len(shapes))-0.5, ticks, panels)
}
