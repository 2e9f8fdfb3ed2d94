package main

import (
	"encoding/xml"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestCostShapes(t *testing.T) {
	o := costOptions{shapeList: "1x1,9x3", rate: 5000}
	if err := o.complete(false); err != nil || !slices.Equal(o.shapes, []clusterShape{{1, 1}, {9, 3}}) {
		t.Errorf("got %v and %v, want 1 × 1 and 9 × 3", o.shapes, err)
	}
	for _, list := range []string{"3", "3x", "3x3x3", "3x3,", "0x0", "-3x-3", "2x1", "3x4", "33x1"} {
		if o := (costOptions{shapeList: list, rate: 5000}); o.complete(false) == nil {
			t.Errorf("%q was accepted", list)
		}
	}
}

func TestBusyTimeExcludesIdleTimeAndWaitsForDisks(t *testing.T) {
	const stat = "cpu  1 2 3 1500 100 0 0\ncpu0 0\ncpu1 0\nintr 1\n"
	if got, err := busyTime(stat, 10*time.Second); err != nil || got != 4*time.Second {
		t.Errorf("got %v and %v, want 4s", got, err)
	}
}

func TestCostReportShowsMediansAndRanges(t *testing.T) {
	var r costReport
	for _, server := range []string{"Larder", "Valkey"} {
		r.Rows = append(r.Rows, costRow{"3 × 1", server, []costSample{{NodesCPU: 30}, {NodesCPU: 90}, {NodesCPU: 40}}})
	}
	var out strings.Builder
	r.print(&out)
	if want := "| 3 × 1 | Valkey | 40 (30–90) |"; !strings.Contains(out.String(), want) {
		t.Errorf("the report lacks %q:\n%s", want, out.String())
	}
	svg := r.plot()
	if err := xml.Unmarshal(svg, new(struct{})); err != nil || strings.Contains(string(svg), "NaN") || strings.Count(string(svg), "<circle") != 6 {
		t.Errorf("error %v, or not a point for each server in three panels:\n%s", err, svg)
	}
}
