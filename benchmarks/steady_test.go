package main

import (
	"encoding/xml"
	"math"
	"strings"
	"testing"
)

func TestSimulateLRU(t *testing.T) {
	trace := []int{1, 2, 1, 3, 1, 2, 3, 2}
	for _, c := range []struct{ capacity, countFrom, want int }{{1, 0, 0}, {2, 0, 3}, {2, 3, 2}, {3, 0, 5}} {
		if got := simulateLRU(trace, c.capacity, c.countFrom); got != c.want {
			t.Errorf("%+v: %d hits", c, got)
		}
	}
}

func TestSteadyReportShowsRatiosAndVerdicts(t *testing.T) {
	var r steadyReport
	for _, pause := range []float64{30, 90, 40} {
		r.table("cache", "").add(pauseRow, "larder", pause, atMost(100, 25))
		r.table("tenfold", "").add(pauseRow, "larder", 2*pause, goal{})
	}
	r.addRatios()
	var out strings.Builder
	r.print(&out)
	for _, want := range []string{
		"| 40 (30–90) | at most 100: met | at most 25: **missed** |",
		"over that of the cache workload | 2.00 | at most 1.5: **missed** |",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the report lacks %q:\n%s", want, out.String())
		}
	}
}

func TestPlotIsValidXML(t *testing.T) {
	series := []plotSeries{{label: "a < b", points: [][2]float64{{0, 0}, {1, math.NaN()}, {2, 1234}}}}
	svg := drawPlot("title", 0, 2, []plotTick{{1, "1 s"}}, []plotPanel{{"log", true, series}, {"linear", false, series}, {"empty", false, nil}})
	if err := xml.Unmarshal(svg, new(struct{})); err != nil || strings.Contains(string(svg), "NaN") || strings.Contains(string(svg), "Inf") {
		t.Errorf("error %v, or a coordinate that is no number:\n%s", err, svg)
	}
}
