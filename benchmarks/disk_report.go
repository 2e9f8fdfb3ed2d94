package main

import (
	"fmt"
	"io"
	"os"
	"slices"
)

// diskReport has the results of the disk benchmark, with the samples of all rounds.
type diskReport struct {
	Setup     string          `json:"setup"`
	Workloads []*diskWorkload `json:"workloads"`
	Figures   []*diskMetric   `json:"figures"`
}

type diskWorkload struct {
	Name    string                  `json:"name"`
	Samples map[string][]diskSample `json:"samples"` // by server
}

// diskSample is the result of one workload on one server in one round.
type diskSample struct {
	Rate              float64 `json:"requests_per_second"`
	P99Millis         float64 `json:"p99_ms"` // of whole pipelines
	CPUMicros         float64 `json:"cpu_us_per_request"`
	WrittenPerRequest float64 `json:"bytes_written_per_request"`
	RSSMB             float64 `json:"peak_rss_mib"`
	DiskMB            float64 `json:"disk_mib"` // at the end, without the log
	LogMB             float64 `json:"log_mib"`
}

// target is the bound for Larder's median of a metric. A zero field is no bound.
type target struct {
	AtMost  float64 `json:"at_most,omitempty"`
	AtLeast float64 `json:"at_least,omitempty"`
}

type diskMetric struct {
	Name string `json:"name"`
	target
	Samples map[string][]float64 `json:"samples"` // by server
}

var diskServers = []string{"larder", "kvrocks"}

func (r *diskReport) addSample(name, server string, s diskSample) {
	i := slices.IndexFunc(r.Workloads, func(w *diskWorkload) bool { return w.Name == name })
	if i < 0 {
		i = len(r.Workloads)
		r.Workloads = append(r.Workloads, &diskWorkload{name, map[string][]diskSample{}})
	}
	r.Workloads[i].Samples[server] = append(r.Workloads[i].Samples[server], s)
	fmt.Fprintf(os.Stderr, "%s, %s: %s/s, p99 %s ms, %s µs CPU, %s bytes written\n", server, name,
		number(s.Rate), number(s.P99Millis), number(s.CPUMicros), number(s.WrittenPerRequest))
}

func (r *diskReport) addMetric(name, server string, value float64, t target) {
	i := slices.IndexFunc(r.Figures, func(f *diskMetric) bool { return f.Name == name })
	if i < 0 {
		i = len(r.Figures)
		r.Figures = append(r.Figures, &diskMetric{name, t, map[string][]float64{}})
	}
	r.Figures[i].Samples[server] = append(r.Figures[i].Samples[server], value)
	fmt.Fprintf(os.Stderr, "%s, %s: %s\n", server, name, number(value))
}

// column returns one field of a server's samples.
func (w *diskWorkload) column(server string, field func(diskSample) float64) []float64 {
	return column(w.Samples[server], field)
}

// medianAndRange formats the samples of the rounds.
func medianAndRange(values []float64) string {
	switch len(values) {
	case 0:
		return ""
	case 1:
		return number(values[0])
	}
	return fmt.Sprintf("%s (%s–%s)", number(median(values)), number(slices.Min(values)), number(slices.Max(values)))
}

func verdict(met bool) string {
	if met {
		return "met"
	}
	return "**missed**"
}

func (r *diskReport) print(out io.Writer) {
	fmt.Fprintf(out, "%s\n\n| requests per second | larder | kvrocks | ratio | at least 1 |\n|---|---|---|---|---|\n", r.Setup)
	for _, w := range r.Workloads {
		rate := func(s diskSample) float64 { return s.Rate }
		ours, theirs := w.column("larder", rate), w.column("kvrocks", rate)
		ratio, met := "", ""
		if len(ours) > 0 && len(theirs) > 0 {
			ratio, met = fmt.Sprintf("%.2f", median(ours)/median(theirs)), verdict(median(ours) >= median(theirs))
		}
		fmt.Fprintf(out, "| %s | %s | %s | %s | %s |\n", w.Name, medianAndRange(ours), medianAndRange(theirs), ratio, met)
	}
	r.printCosts(out)
	if len(r.Figures) > 0 {
		fmt.Fprint(out, "\n| | larder | kvrocks | target | |\n|---|---|---|---|---|\n")
	}
	for _, f := range r.Figures {
		ours, bound, met := f.Samples["larder"], "", ""
		switch {
		case len(ours) == 0:
		case f.AtMost != 0:
			bound, met = "at most "+number(f.AtMost), verdict(median(ours) <= f.AtMost)
		case f.AtLeast != 0:
			bound, met = "at least "+number(f.AtLeast), verdict(median(ours) >= f.AtLeast)
		}
		fmt.Fprintf(out, "| %s | %s | %s | %s | %s |\n", f.Name, medianAndRange(ours), medianAndRange(f.Samples["kvrocks"]), bound, met)
	}
}

func (r *diskReport) printCosts(out io.Writer) {
	fields := []func(diskSample) float64{
		func(s diskSample) float64 { return s.P99Millis },
		func(s diskSample) float64 { return s.CPUMicros },
		func(s diskSample) float64 { return s.WrittenPerRequest },
		func(s diskSample) float64 { return s.RSSMB },
		func(s diskSample) float64 { return s.DiskMB },
		func(s diskSample) float64 { return s.LogMB },
	}
	fmt.Fprint(out, "\n| medians | server | p99 of a pipeline, ms | CPU per request, µs | bytes written per request | peak RSS, MiB | data on disk, MiB | log, MiB |\n",
		"|---|---|---|---|---|---|---|---|\n")
	for _, w := range r.Workloads {
		for _, server := range diskServers {
			if len(w.Samples[server]) == 0 {
				continue
			}
			fmt.Fprintf(out, "| %s | %s |", w.Name, server)
			for _, field := range fields {
				fmt.Fprintf(out, " %s |", number(median(w.column(server, field))))
			}
			fmt.Fprintln(out)
		}
	}
}
