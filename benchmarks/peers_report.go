package main

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"github.com/larder-db/larder/internal/test/workloads"
)

// peerReport has the results of one mode of the peers benchmark, with the samples of all rounds.
type peerReport struct {
	Cores     string        `json:"cores"`
	Setup     string        `json:"setup"`
	Servers   []string      `json:"servers"` // Larder is the first, and the main peer the second
	Workloads []*peerResult `json:"workloads"`
}

type peerResult struct {
	Name    string                  `json:"name"`
	Group   workloads.Group         `json:"group"`
	Samples map[string][]peerSample `json:"samples"` // by server
}

// peerSample is the result of one workload on one server in one round. A request is a step.
type peerSample struct {
	Rate      float64 `json:"requests_per_second"`
	P99Millis float64 `json:"p99_ms"` // of whole pipelines
	CPUMicros float64 `json:"cpu_us_per_request"`
}

func (s peerSample) rate() float64 { return s.Rate }
func (s peerSample) p99() float64  { return s.P99Millis }
func (s peerSample) cpu() float64  { return s.CPUMicros }

// comparedFields are the results that have a column for Larder, and one for its ratio to each other server.
var comparedFields = []func(peerSample) float64{peerSample.rate, peerSample.cpu}

// highlightTitles has the titles of the workloads that the manual's table shows, by their names.
var highlightTitles = map[string]string{
	"get":              "`GET`, pipeline 16",
	"set":              "`SET`, pipeline 16",
	"set, unpipelined": "`SET`, no pipeline",
	"set, one client":  "`SET`, one client",
}

// ratios returns Larder's result over that of a server in each round. Comparing within a round cancels slow drifts of the machine.
func (r *peerReport) ratios(w *peerResult, server string, field func(peerSample) float64) []float64 {
	return ratios(column(w.Samples[r.Servers[0]], field), column(w.Samples[server], field))
}

// medianRatio returns the median of ratios. Of an even number, it takes the mean of the middle two, which favors neither server.
func medianRatio(ratios []float64) float64 {
	sorted := slices.Sorted(slices.Values(ratios))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

func formatRatios(ratios []float64) string {
	if len(ratios) < 2 {
		return medianAndRange(ratios)
	}
	return fmt.Sprintf("%.2f (%.2f–%.2f)", medianRatio(ratios), slices.Min(ratios), slices.Max(ratios))
}

func (r *peerReport) print(out io.Writer) {
	fmt.Fprintf(out, "%s\n", r.Setup)
	r.printByServer(out, "steps per second", peerSample.rate)
	r.printByServer(out, "p99 of a pipeline, ms", peerSample.p99)

	others := r.Servers[1:]
	printComparisonHeader(out, others)
	for _, w := range r.Workloads {
		fmt.Fprintln(out, r.row(w.Name, w, others))
	}
	r.printSummary(out, others)

	fmt.Fprint(out, "\nFor docs/performance.md:\n")
	for _, server := range others {
		if server != baselineName {
			r.printHighlights(out, server)
		}
	}
}

// printByServer prints a table of one result, with a column for each server.
func (r *peerReport) printByServer(out io.Writer, title string, field func(peerSample) float64) {
	printHeader(out, append([]string{title}, r.Servers...))
	for _, w := range r.Workloads {
		cells := []string{w.Name}
		for _, server := range r.Servers {
			cells = append(cells, medianAndRange(column(w.Samples[server], field)))
		}
		fmt.Fprintln(out, tableRow(cells))
	}
}

// printHighlights prints the manual's comparison with one peer.
func (r *peerReport) printHighlights(out io.Writer, peer string) {
	others := []string{peer}
	printComparisonHeader(out, others)
	for _, w := range r.Workloads {
		if title, ok := highlightTitles[w.Name]; ok {
			fmt.Fprintln(out, r.row(title, w, others))
		}
	}
	r.printSummary(out, others)
}

func printComparisonHeader(out io.Writer, others []string) {
	titles := []string{"workload", "steps per second", "CPU time, µs"}
	for _, server := range others {
		titles = append(titles, "rate over "+server+"'s", "CPU time over "+server+"'s")
	}
	printHeader(out, titles)
}

// row formats Larder's results for a workload, and their ratios to those of the other servers.
func (r *peerReport) row(title string, w *peerResult, others []string) string {
	cells := []string{title}
	for _, field := range comparedFields {
		cells = append(cells, medianAndRange(column(w.Samples[r.Servers[0]], field)))
	}
	for _, server := range others {
		for _, field := range comparedFields {
			cells = append(cells, formatRatios(r.ratios(w, server, field)))
		}
	}
	return tableRow(cells)
}

// printSummary prints two rows for each group: the geometric means of the median ratios, and the workload with the highest ratio of
// CPU time to the first of the others.
func (r *peerReport) printSummary(out io.Writer, others []string) {
	for _, group := range []workloads.Group{workloads.Tuned, workloads.Control, workloads.Ordinary} {
		results := slices.DeleteFunc(slices.Clone(r.Workloads), func(w *peerResult) bool { return w.Group != group })
		if len(results) == 0 {
			continue
		}
		cells := []string{fmt.Sprintf("the %d %s workloads, geometric mean", len(results), group), "", ""}
		for _, server := range others {
			for _, field := range comparedFields {
				logSum := 0.0
				for _, w := range results {
					logSum += math.Log(medianRatio(r.ratios(w, server, field)))
				}
				cells = append(cells, fmt.Sprintf("%.2f", math.Exp(logSum/float64(len(results)))))
			}
		}
		fmt.Fprintln(out, tableRow(cells))
		cpuRatio := func(w *peerResult) float64 { return medianRatio(r.ratios(w, others[0], peerSample.cpu)) }
		worst := slices.MaxFunc(results, func(a, b *peerResult) int { return cmp.Compare(cpuRatio(a), cpuRatio(b)) })
		fmt.Fprintln(out, r.row("their worst in CPU time: "+worst.Name, worst, others))
	}
}

// tableRow formats a row of a Markdown table.
func tableRow(cells []string) string {
	return strings.ReplaceAll("| "+strings.Join(cells, " | ")+" |", "  ", " ") // an empty cell is one space
}

func printHeader(out io.Writer, titles []string) {
	fmt.Fprintf(out, "\n%s\n|%s\n", tableRow(titles), strings.Repeat("---|", len(titles)))
}
