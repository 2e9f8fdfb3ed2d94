package main

import (
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strings"
)

// peerReport has the results of one mode of the peers benchmark, with the samples of all rounds.
type peerReport struct {
	Cores     string        `json:"cores"`
	Setup     string        `json:"setup"`
	Servers   []string      `json:"servers"` // Larder is the first
	Workloads []*peerResult `json:"workloads"`
}

type peerResult struct {
	Name    string                  `json:"name"`
	Samples map[string][]peerSample `json:"samples"` // by server
}

// peerSample is the result of one workload on one server in one round.
type peerSample struct {
	Rate      float64 `json:"requests_per_second"`
	P99Millis float64 `json:"p99_ms"` // of whole pipelines
	CPUMicros float64 `json:"cpu_us_per_request"`
}

func (s peerSample) rate() float64 { return s.Rate }
func (s peerSample) p99() float64  { return s.P99Millis }
func (s peerSample) cpu() float64  { return s.CPUMicros }

func (r *peerReport) addSample(name, server string, s peerSample) {
	i := slices.IndexFunc(r.Workloads, func(w *peerResult) bool { return w.Name == name })
	if i < 0 {
		i = len(r.Workloads)
		r.Workloads = append(r.Workloads, &peerResult{name, map[string][]peerSample{}})
	}
	r.Workloads[i].Samples[server] = append(r.Workloads[i].Samples[server], s)
	fmt.Fprintf(os.Stderr, "%s, %s: %s/s, p99 %s ms, %s µs CPU\n", server, name, number(s.Rate), number(s.P99Millis), number(s.CPUMicros))
}

// ratio returns Larder's median throughput over that of the faster peer. ok is false if a server has no sample, as after an interrupt.
func (r *peerReport) ratio(w *peerResult) (ratio float64, ok bool) {
	var medians []float64
	for _, server := range r.Servers {
		if len(w.Samples[server]) == 0 {
			return 0, false
		}
		if server != baselineName {
			medians = append(medians, median(column(w.Samples[server], peerSample.rate)))
		}
	}
	return medians[0] / slices.Max(medians[1:]), true
}

// cells formats one field of a workload's samples, with a table cell for each server.
func (r *peerReport) cells(w *peerResult, field func(peerSample) float64) string {
	var cells []string
	for _, server := range r.Servers {
		cells = append(cells, medianAndRange(column(w.Samples[server], field)))
	}
	return strings.Join(cells, " | ")
}

func (r *peerReport) print(out io.Writer) {
	fmt.Fprintf(out, "%s\n", r.Setup)
	r.printThroughput(out)
	r.printRatiosByRound(out)
	r.printTable(out, "CPU time per command, µs", peerSample.cpu)
	r.printTable(out, "p99 of a pipeline, ms", peerSample.p99)
}

func (r *peerReport) printThroughput(out io.Writer) {
	printHeader(out, slices.Concat([]string{"commands per second"}, r.Servers, []string{"ratio to the faster peer"}))
	var ratios []float64
	var names []string
	logSum := 0.0
	for _, w := range r.Workloads {
		ratio, ok := r.ratio(w)
		if !ok {
			continue
		}
		fmt.Fprintf(out, "| %s | %s | %.2f |\n", w.Name, r.cells(w, peerSample.rate), ratio)
		ratios, names = append(ratios, ratio), append(names, w.Name)
		logSum += math.Log(ratio)
	}
	if len(ratios) == 0 {
		return
	}
	emptyCells, worst := strings.Repeat(" |", len(r.Servers)), slices.Min(ratios)
	fmt.Fprintf(out, "| **geometric mean** |%s **%.2f** |\n", emptyCells, math.Exp(logSum/float64(len(ratios))))
	fmt.Fprintf(out, "| **worst**: %s |%s **%.2f** |\n", names[slices.Index(ratios, worst)], emptyCells, worst)
}

// printRatiosByRound compares Larder's rate with that of each other server in the same round, which cancels slow drifts of the machine.
func (r *peerReport) printRatiosByRound(out io.Writer) {
	printHeader(out, append([]string{"Larder's rate by round, over that of"}, r.Servers[1:]...))
	for _, w := range r.Workloads {
		cells, ours := []string{w.Name}, w.Samples[r.Servers[0]]
		for _, server := range r.Servers[1:] {
			var ratios []float64
			for i, theirs := range w.Samples[server][:min(len(ours), len(w.Samples[server]))] {
				ratios = append(ratios, ours[i].Rate/theirs.Rate)
			}
			cells = append(cells, medianAndRange(ratios))
		}
		fmt.Fprintf(out, "| %s |\n", strings.Join(cells, " | "))
	}
}

func (r *peerReport) printTable(out io.Writer, title string, field func(peerSample) float64) {
	printHeader(out, append([]string{title}, r.Servers...))
	for _, w := range r.Workloads {
		fmt.Fprintf(out, "| %s | %s |\n", w.Name, r.cells(w, field))
	}
}

func printHeader(out io.Writer, titles []string) {
	fmt.Fprintf(out, "\n| %s |\n|%s\n", strings.Join(titles, " | "), strings.Repeat("---|", len(titles)))
}
