package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
)

// Rows from which addRatios derives others.
const (
	pauseRow = "longest pause of writes, ms"
	cpuRow   = "CPU time per request, µs"
)

// goal has the two targets for Larder's median of a result. The zero value is no target.
type goal struct {
	Bound   string  `json:"bound,omitempty"` // "at most" or "at least"
	Minimum float64 `json:"minimum,omitempty"`
	Aim     float64 `json:"aim,omitempty"`
}

func atMost(minimum, aim float64) goal  { return goal{"at most", minimum, aim} }
func atLeast(minimum, aim float64) goal { return goal{"at least", minimum, aim} }

// judge returns a table cell that compares value with one of the goal's targets.
func (g goal) judge(value, target float64) string {
	met := value <= target
	if g.Bound == "at least" {
		met = value >= target
	}
	return fmt.Sprintf("%s %g: %s", g.Bound, target, verdict(met))
}

// steadyReport has the results of the steady benchmark, with the samples of all rounds.
type steadyReport struct {
	Setup  string         `json:"setup"`
	Tables []*steadyTable `json:"workloads"`
}

type steadyTable struct {
	Name  string       `json:"name"`
	Title string       `json:"title"`
	Rows  []*steadyRow `json:"rows"`
}

type steadyRow struct {
	Name string `json:"name"`
	goal
	Samples map[string][]float64 `json:"samples"` // by server
}

// table returns the table of a workload, and creates it if necessary.
func (r *steadyReport) table(name, title string) *steadyTable {
	i := slices.IndexFunc(r.Tables, func(t *steadyTable) bool { return t.Name == name })
	if i < 0 {
		i = len(r.Tables)
		r.Tables = append(r.Tables, &steadyTable{Name: name, Title: title})
	}
	return r.Tables[i]
}

func (t *steadyTable) add(name, server string, value float64, g goal) {
	i := slices.IndexFunc(t.Rows, func(row *steadyRow) bool { return row.Name == name })
	if i < 0 {
		i = len(t.Rows)
		t.Rows = append(t.Rows, &steadyRow{name, g, map[string][]float64{}})
	}
	t.Rows[i].Samples[server] = append(t.Rows[i].Samples[server], value)
}

// samples returns a server's samples of one row, or nil.
func (r *steadyReport) samples(workload, name, server string) []float64 {
	for _, t := range r.Tables {
		for _, row := range t.Rows {
			if t.Name == workload && row.Name == name {
				return row.Samples[server]
			}
		}
	}
	return nil
}

// addRatios adds the rows that compare the medians of two servers or two workloads.
func (r *steadyReport) addRatios() {
	for _, t := range r.Tables {
		for _, row := range t.Rows {
			var (
				suffix string
				base   []float64
				g      goal
			)
			switch {
			case t.Name == "cache" && row.Name == "reads, p99, ms":
				suffix, base, g = ", over the baseline's", row.Samples[baselineName], atMost(0.5, 0.15)
			case t.Name == "tenfold" && (row.Name == pauseRow || row.Name == cpuRow):
				suffix, base, g = ", over that of the cache workload", r.samples("cache", row.Name, "larder"), atMost(1.5, 1.1)
			default:
				continue
			}
			if ours := row.Samples["larder"]; len(ours) > 0 && len(base) > 0 && median(base) > 0 {
				t.add(row.Name+suffix, "larder", median(ours)/median(base), g)
			}
		}
	}
}

func (r *steadyReport) print(out io.Writer) {
	fmt.Fprintln(out, r.Setup)
	for _, t := range r.Tables {
		servers := slices.DeleteFunc(slices.Clone(steadyServers), func(server string) bool {
			return !slices.ContainsFunc(t.Rows, func(row *steadyRow) bool { return len(row.Samples[server]) > 0 })
		})
		fmt.Fprintf(out, "\n| %s: %s | %s | minimum | aim |\n|%s\n", t.Name, t.Title, strings.Join(servers, " | "), strings.Repeat("---|", len(servers)+3))
		for _, row := range t.Rows {
			cells := []string{row.Name}
			for _, server := range servers {
				cells = append(cells, medianAndRange(row.Samples[server]))
			}
			minimum, aim := "", ""
			if ours := row.Samples["larder"]; row.Bound != "" && len(ours) > 0 {
				minimum, aim = row.judge(median(ours), row.Minimum), row.judge(median(ours), row.Aim)
			}
			fmt.Fprintf(out, "| %s |\n", strings.Join(append(cells, minimum, aim), " | "))
		}
	}
}
