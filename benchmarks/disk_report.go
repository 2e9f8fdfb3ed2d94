package main

import (
	"fmt"
	"io"
	"os"
)

// diskReport has the results of requests for data on disk, with the samples of all rounds.
type diskReport struct {
	Setup   string     `json:"setup"`
	Servers []string   `json:"servers"`
	Rows    []*diskRow `json:"workloads"`
}

// diskRow has the results of one workload on one data set.
type diskRow struct {
	Name    string                  `json:"name"`
	Samples map[string][]diskSample `json:"samples"` // by server
}

// diskSample is the result of one workload on one server in one round.
type diskSample struct {
	Rate              float64 `json:"requests_per_second"`
	LongestMillis     float64 `json:"longest_ms"` // of whole pipelines
	P99Millis         float64 `json:"p99_ms"`
	CPUMicros         float64 `json:"cpu_us_per_request"`
	ReadPerRequest    float64 `json:"bytes_read_per_request"`
	WrittenPerRequest float64 `json:"bytes_written_per_request"`
	RSSMB             float64 `json:"peak_rss_mib"`
	DiskMB            float64 `json:"disk_mib"` // at the end, with the log

	requests int
}

func (r *diskReport) addRow(name string) *diskRow {
	row := &diskRow{name, map[string][]diskSample{}}
	r.Rows = append(r.Rows, row)
	return row
}

func (row *diskRow) add(server string, s diskSample) {
	row.Samples[server] = append(row.Samples[server], s)
	fmt.Fprintf(os.Stderr, "%s, %s: %s/s, longest %s ms, %s µs CPU\n", server, row.Name, number(s.Rate), number(s.LongestMillis), number(s.CPUMicros))
}

// rates returns the requests per second of a server, by round.
func (row *diskRow) rates(server string) []float64 {
	return column(row.Samples[server], func(s diskSample) float64 { return s.Rate })
}

const diskTableHead = "| workload | server | requests per second | over Kvrocks, by round | longest request, ms | p99, ms " +
	"| CPU per request, µs | bytes read per request | bytes written per request | peak RSS, MiB | disk use, MiB |\n" +
	"|---|---|---|---|---|---|---|---|---|---|---|\n"

func (r *diskReport) print(out io.Writer) {
	fmt.Fprintln(out, r.Setup)
	fmt.Fprint(out, "\n", diskTableHead)
	for _, row := range r.Rows {
		r.printRow(out, row)
	}
}

// printRow prints one line for each server.
func (r *diskReport) printRow(out io.Writer, row *diskRow) {
	for _, server := range r.Servers {
		samples, peer := row.Samples[server], row.Samples["kvrocks"]
		if len(samples) == 0 {
			continue
		}
		rates := row.rates(server)
		var overPeer []float64
		for i := 0; server != "kvrocks" && i < min(len(rates), len(peer)); i++ {
			overPeer = append(overPeer, rates[i]/peer[i].Rate)
		}
		fmt.Fprintf(out, "| %s | %s |", row.Name, server)
		for _, values := range [][]float64{
			rates, overPeer,
			column(samples, func(s diskSample) float64 { return s.LongestMillis }),
			column(samples, func(s diskSample) float64 { return s.P99Millis }),
			column(samples, func(s diskSample) float64 { return s.CPUMicros }),
			column(samples, func(s diskSample) float64 { return s.ReadPerRequest }),
			column(samples, func(s diskSample) float64 { return s.WrittenPerRequest }),
			column(samples, func(s diskSample) float64 { return s.RSSMB }),
			column(samples, func(s diskSample) float64 { return s.DiskMB }),
		} {
			fmt.Fprintf(out, " %s |", medianAndRange(values))
		}
		fmt.Fprintln(out)
	}
}
