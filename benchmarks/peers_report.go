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

// ratios returns Larder's rate over that of a server in each round that both have finished. Comparing within a round cancels slow
// drifts of the machine.
func (r *peerReport) ratios(w *peerResult, server string) []float64 {
	ours, theirs := w.Samples[r.Servers[0]], w.Samples[server]
	ratios := make([]float64, min(len(ours), len(theirs)))
	for i := range ratios {
		ratios[i] = ours[i].Rate / theirs[i].Rate
	}
	return ratios
}

// ratiosToFasterPeer returns the ratios to the peer against which Larder's median ratio is lowest. It returns nil if a server has no
// sample, as after an interrupt.
func (r *peerReport) ratiosToFasterPeer(w *peerResult) (lowest []float64) {
	for _, server := range r.Servers[1:] {
		ratios := r.ratios(w, server)
		if len(ratios) == 0 {
			return nil
		}
		if server != baselineName && (lowest == nil || quantile(ratios, 0.5) < quantile(lowest, 0.5)) {
			lowest = ratios
		}
	}
	return lowest
}

// quantile returns the q-quantile of values, interpolated between the two nearest.
func quantile(values []float64, q float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	index, fraction := math.Modf(q * float64(len(sorted)-1))
	below, above := sorted[int(index)], sorted[min(int(index)+1, len(sorted)-1)]
	return below + fraction*(above-below)
}

// medianAndQuartiles formats the ratios of the rounds.
func medianAndQuartiles(ratios []float64) string {
	if len(ratios) < 2 {
		return medianAndRange(ratios)
	}
	return fmt.Sprintf("%.2f (%.2f–%.2f)", quantile(ratios, 0.5), quantile(ratios, 0.25), quantile(ratios, 0.75))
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
	printHeader(out, slices.Concat([]string{"commands per second"}, r.Servers, []string{"ratio to the faster peer, by round: median (quartiles)"}))
	var ratios []float64
	var names []string
	logSum := 0.0
	for _, w := range r.Workloads {
		byRound := r.ratiosToFasterPeer(w)
		if byRound == nil {
			continue
		}
		fmt.Fprintf(out, "| %s | %s | %s |\n", w.Name, r.cells(w, peerSample.rate), medianAndQuartiles(byRound))
		ratio := quantile(byRound, 0.5)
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

// printRatiosByRound compares Larder's rate with that of each other server in the same round.
func (r *peerReport) printRatiosByRound(out io.Writer) {
	printHeader(out, append([]string{"Larder's rate by round, median (quartiles), over that of"}, r.Servers[1:]...))
	for _, w := range r.Workloads {
		cells := []string{w.Name}
		for _, server := range r.Servers[1:] {
			cells = append(cells, medianAndQuartiles(r.ratios(w, server)))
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
