package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
)

// besideReport holds the results of the beside benchmark.
type besideReport struct {
	Setup string      `json:"setup"`
	Rows  []besideRow `json:"rows"`
}

// besideRow has a sample for each round.
type besideRow struct {
	Event   string         `json:"event"`
	Server  string         `json:"server"`
	Samples []besideSample `json:"samples"`
}

type besideSample struct {
	applicationResult
	Seconds float64 `json:"seconds"` // that the event took
	Cores   float64 `json:"cores"`   // that the servers used
}

// besideColumn is a result. limits has its targets by event, as multiples of idleEvent in the same round.
type besideColumn struct {
	title  string
	value  func(besideSample) float64
	limits map[string]float64
}

var besideColumns = []besideColumn{
	{"hot `GET` p50", func(s besideSample) float64 { return s.HotGet.P50 }, nil},
	{"hot `GET` p99", func(s besideSample) float64 { return s.HotGet.P99 }, withTasks(3, map[string]float64{"bulk_load": 6, "delete_many": 6, "large_values": 6})},
	{"any `GET` p99", func(s besideSample) float64 { return s.AnyGet.P99 }, nil},
	{"`SET` p50", func(s besideSample) float64 { return s.Set.P50 }, withTasks(2, map[string]float64{"bulk_load": 4})},
	{"`SET` p99", func(s besideSample) float64 { return s.Set.P99 }, withTasks(3, map[string]float64{"bulk_load": 6, "delete_many": 4, "large_values": 4})},
	{"`SET` max", func(s besideSample) float64 { return s.Set.Max }, nil},
	{"the generator's delay, p99", func(s besideSample) float64 { return s.Late.P99 }, nil},
	{"the event took, s", func(s besideSample) float64 { return s.Seconds }, nil},
	{"cores", func(s besideSample) float64 { return s.Cores }, nil},
}

// withTasks adds one limit for the events that run as background tasks.
func withTasks(limit float64, limits map[string]float64) map[string]float64 {
	for _, event := range []string{"checkpoint", "backup", "scrub", "compaction", "mass_expiry", "scan", "keys", "large_read"} {
		limits[event] = limit
	}
	return limits
}

func (r *besideReport) add(event, server string, sample besideSample) {
	i := slices.IndexFunc(r.Rows, func(w besideRow) bool { return w.Event == event && w.Server == server })
	if i < 0 {
		i = len(r.Rows)
		r.Rows = append(r.Rows, besideRow{Event: event, Server: server})
	}
	r.Rows[i].Samples = append(r.Rows[i].Samples, sample)
}

func (w besideRow) line() string {
	cells := []string{w.Server, w.Event}
	for _, c := range besideColumns {
		cells = append(cells, medianAndRange(column(w.Samples, c.value)))
	}
	return "| " + strings.Join(cells, " | ") + " |"
}

func (r *besideReport) print(out io.Writer) {
	fmt.Fprintf(out, "%s Latencies are in ms.\n\n| server | event |", r.Setup)
	for _, c := range besideColumns {
		fmt.Fprintf(out, " %s |", c.title)
	}
	fmt.Fprintf(out, "\n|%s\n", strings.Repeat("---|", 2+len(besideColumns)))
	for _, w := range r.Rows {
		fmt.Fprintln(out, w.line())
	}
	fmt.Fprintf(out, "\n| event | result | over that beside %s | target | |\n|---|---|---|---|---|\n", idleEvent)
	for _, w := range r.Rows {
		idle := r.Rows[0] // of Larder
		for _, c := range besideColumns {
			if limit := c.limits[w.Event]; limit > 0 && w.Server == idle.Server {
				multiples := ratios(column(w.Samples, c.value), column(idle.Samples, c.value))
				fmt.Fprintf(out, "| %s | %s | %s | at most %g | %s |\n", w.Event, c.title, medianAndRange(multiples), limit, verdict(median(multiples) <= limit))
			}
		}
	}
}
