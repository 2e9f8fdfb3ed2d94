package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The scale benchmark measures one large node beside Kvrocks, in memory cgroups. Each server is filled once, in steps, and a tenth of
// its keys are overwritten (scale_fill.go). Copies of that directory then run with each amount of memory, Kvrocks only with the
// middle one, and take turns (disk.go). Sustained overwrites, a limited disk and restarts follow (scale_churn.go). Finally, each
// server gets a new replica (scale_replica.go).
//
// Memory is given for the reference size, and scaled with the data, so that a smaller run has the same ratios.

const (
	referenceBytes = 60_000_000 * (diskKeySize + smallValueSize)
	// A cgroup has 2.5 times the server's memory. Small sizes are raised to what a process needs.
	minScaleMemoryMB   = 12
	minCgroupSurplusMB = 96
	scalePipeline      = 16
	firstAbsentKey     = 2_000_000_000

	// Targets.
	minRateWithHalfMemory   = 0.8 // over the rate with the most memory
	minRateWithLeastMemory  = 0.4
	minReadsOverKvrocks     = 2.5
	minWritesOverKvrocks    = 1
	minScaleReplicaRate     = 80 // MB/s, beside clients
	maxScaleReplicaP99      = 50 // ms
	scaleReplicaRequestRate = 4000
)

// scaleWorkload describes the requests of one row for each amount of memory.
type scaleWorkload struct {
	name, title string
	requests    workload
	overKvrocks float64 // the target, or 0
}

// scaleWorkloads run in this order, so the first follows a restart.
var scaleWorkloads = []scaleWorkload{
	{"absent", "GET of absent keys", workload{absent: true, firstKey: firstAbsentKey}, 0},
	{"get", "uniform GET", workload{}, minReadsOverKvrocks},
	{"zipf", "Zipf GET", workload{zipf: true}, 0},
	{"set", "uniform overwrites", workload{writeShare: 1}, minWritesOverKvrocks},
	{"get-again", "uniform GET after the overwrites", workload{}, minReadsOverKvrocks},
	{"new", "new keys", workload{writeShare: 1, sequential: true}, minWritesOverKvrocks},
}

// scaleOptions are the flags of the scale benchmark. It also uses -kvrocks, and the flags of diskOptions.
type scaleOptions struct {
	keys, valueSize int
	memory, runs    string
	keep            string
	memoryMB        []int // after scaling, descending
}

// scaleRuns returns the valid elements of -scale-runs.
func scaleRuns() string {
	names := "fill"
	for _, w := range scaleWorkloads {
		names += "," + w.name
	}
	for _, r := range churnRuns {
		names += "," + r.name
	}
	return names + ",replica-idle,replica-clients"
}

func (o *scaleOptions) register() {
	flag.IntVar(&o.keys, "scale-keys", 0, "scale: number of keys; default 10000000, or 200000 with -quick")
	flag.IntVar(&o.valueSize, "scale-value-size", smallValueSize, "scale: bytes of a value")
	flag.StringVar(&o.memory, "scale-memory", "960,512,128", "scale: comma-separated MiB of memory for 60 million values of 100 bytes; scaled with the data")
	flag.StringVar(&o.runs, "scale-runs", scaleRuns(), "scale: comma-separated runs; a server is always filled unless -scale-keep has its data")
	flag.StringVar(&o.keep, "scale-keep", "", "scale: directory in which the filled servers are kept between runs")
}

// complete fills in the defaults and validates the options.
func (o *scaleOptions) complete(quick bool) error {
	if quick {
		o.keys = cmp.Or(o.keys, 200_000)
	}
	if o.keys = cmp.Or(o.keys, 10_000_000); o.keys < 1000 || o.keys > firstAbsentKey/2 || o.valueSize < 8 || o.valueSize > 1<<20 {
		return fmt.Errorf("-scale-keys must be from 1000 to %d, and -scale-value-size from 8 to %d", firstAbsentKey/2, 1<<20)
	}
	for run := range strings.SplitSeq(o.runs, ",") {
		if !listHas(scaleRuns(), run) {
			return fmt.Errorf("-scale-runs: %q is not one of %s", run, scaleRuns())
		}
	}
	for field := range strings.SplitSeq(o.memory, ",") {
		mb, err := strconv.Atoi(field)
		if err != nil || mb <= 0 {
			return fmt.Errorf("-scale-memory: %q is not a positive number", field)
		}
		scaled := float64(mb) * float64(o.keys) * float64(diskKeySize+o.valueSize) / referenceBytes
		o.memoryMB = append(o.memoryMB, max(int(scaled+0.5), minScaleMemoryMB))
	}
	slices.SortFunc(o.memoryMB, func(a, b int) int { return b - a })
	o.memoryMB = slices.Compact(o.memoryMB)
	return nil
}

// dataSet describes the data, on a server with the given memory.
func (o *scaleOptions) dataSet(memoryMB int) diskDataSet {
	return diskDataSet{keys: o.keys, valueSize: o.valueSize, memoryMB: memoryMB, cgroupMB: max(memoryMB*5/2, memoryMB+minCgroupSurplusMB)}
}

// usualDataSet is dataSet with the middle amount of memory, with which servers are filled and replicated.
func (o *scaleOptions) usualDataSet() diskDataSet { return o.dataSet(o.memoryMB[len(o.memoryMB)/2]) }

// scaleReport holds the results of the scale benchmark.
type scaleReport struct {
	Requests diskReport `json:"requests"`
	Summary  bulkReport `json:"summary"`
}

func (r *scaleReport) print(out io.Writer) {
	r.Requests.print(out)
	fmt.Fprintln(out)
	r.Summary.print(out)
}

// scaleSession is one run of the scale benchmark.
type scaleSession struct {
	*bench
	*scaleReport
	engines []diskEngine
}

// summarize adds a row to the summary, unless it has no samples.
func (s *scaleSession) summarize(name string, samples []float64, t target) {
	if o := &s.scaleOptions; len(samples) > 0 {
		s.Summary.Rows = append(s.Summary.Rows, bulkRow{fmt.Sprintf("%s × %d bytes", number(float64(o.keys)), o.valueSize), name, samples, t})
	}
}

// largeNode runs the scale benchmark.
func (b *bench) largeNode() error {
	o, disk := &b.scaleOptions, &b.diskOptions
	engines, err := b.selectedEngines()
	if err != nil {
		return err
	}
	b.report.Scale = &scaleReport{Summary: bulkReport{Rounds: disk.rounds}}
	s := &scaleSession{b, b.report.Scale, engines}
	s.Requests.Setup = fmt.Sprintf("%d values of %d bytes with a TTL, unsynced writes, %d connections with pipelines of %d. Median (range) of %d rounds of %v.",
		o.keys, o.valueSize, clients, scalePipeline, disk.rounds, disk.duration)
	for _, mb := range o.memoryMB {
		if disk.cgroups {
			s.Requests.Setup += fmt.Sprintf("\n%d MiB of memory: a cgroup of %d MiB.", mb, o.dataSet(mb).cgroupMB)
		}
	}
	for _, e := range engines {
		s.Requests.Servers = append(s.Requests.Servers, e.name)
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(max(runtime.NumCPU()/4, 1))) // idle threads of the load generator would spin
	if err := s.fillAll(); err != nil {
		return err
	}
	if err := s.measureRequests(); err != nil {
		return err
	}
	return s.measureReplicas()
}

// scaleServer is a server on a copy of its filled directory.
type scaleServer struct {
	diskServer
	nextKey int // the first that does not exist
}

// measureRequests runs the selected workloads on all servers, with each amount of memory.
func (s *scaleSession) measureRequests() (err error) {
	o := &s.scaleOptions
	selected := slices.DeleteFunc(slices.Clone(scaleWorkloads), func(w scaleWorkload) bool { return !listHas(o.runs, w.name) })
	if len(selected)+len(o.selectedChurnRuns()) == 0 {
		return nil
	}
	var servers []*scaleServer
	for _, mb := range o.memoryMB {
		for _, e := range s.engines {
			if (e.program == "" || len(selected) == 0) && mb != o.usualDataSet().memoryMB {
				continue // each copy needs the disk space of the data
			}
			d := &scaleServer{diskServer{bench: s.bench, name: e.name, set: o.dataSet(mb)}, o.keys}
			defer func() { err = errors.Join(err, d.close()) }()
			elapsed, err := s.startFilled(&d.diskServer, e)
			if err != nil {
				return err
			}
			s.summarize(fmt.Sprintf("%s, %d MiB: first reply after kill -9, seconds, once", e.name, mb), []float64{elapsed.Seconds()}, target{})
			if err := errors.Join(s.awaitAllIdleFor(s.diskOptions.idleTimeout, d.server), d.suspend()); err != nil {
				return err
			}
			servers = append(servers, d)
		}
	}
	for _, w := range selected {
		if err := s.measureWorkload(w, servers); err != nil {
			return fmt.Errorf("%s: %w", w.title, err)
		}
	}
	return s.measureChurn(servers)
}

// measureWorkload runs the interleaved rounds of one workload, and summarizes them.
func (s *scaleSession) measureWorkload(w scaleWorkload, servers []*scaleServer) error {
	memoryMB, rows, reads := s.scaleOptions.memoryMB, map[int]*diskRow{}, map[int][]float64{}
	for _, mb := range memoryMB {
		rows[mb] = s.Requests.addRow(fmt.Sprintf("%s, %d MiB", w.title, mb))
	}
	for round := range s.diskOptions.rounds {
		for i := range servers {
			d := servers[(i+round)%len(servers)]
			sample, readsPerLookup, err := d.runRound(w.requests)
			if err != nil {
				return err
			}
			if rows[d.set.memoryMB].add(d.name, sample); d.name == "larder" && readsPerLookup > 0 {
				reads[d.set.memoryMB] = append(reads[d.set.memoryMB], readsPerLookup)
			}
		}
	}
	for i, mb := range memoryMB {
		name, overMost := rows[mb].Name, target{}
		switch {
		case w.overKvrocks == 0 || w.requests.sequential:
		case 2*mb >= memoryMB[0]:
			overMost.AtLeast = minRateWithHalfMemory
		case w.requests.writeShare == 0:
			overMost.AtLeast = minRateWithLeastMemory
		}
		if i > 0 {
			s.summarize(fmt.Sprintf("%s: rate over that with %d MiB", name, memoryMB[0]), ratios(rows[mb].rates("larder"), rows[memoryMB[0]].rates("larder")), overMost)
		}
		s.summarizeRates(rows[mb], w.overKvrocks)
		s.summarize(name+": reads from files per cold lookup", reads[mb], target{})
	}
	return nil
}

// summarizeRates adds the ratios of Larder's rates in a row to those of the other servers.
func (s *scaleSession) summarizeRates(row *diskRow, overKvrocks float64) {
	s.summarize(row.Name+": rate over Kvrocks's", ratios(row.rates("larder"), row.rates("kvrocks")), target{AtLeast: overKvrocks})
	s.summarize(row.Name+": rate over the baseline's", ratios(row.rates("larder"), row.rates("baseline")), target{})
}

// complete adds the server's data and the benchmark's clients to a workload.
func (d *scaleServer) complete(w workload) workload {
	w.keys, w.valueSize, w.expiring, w.scattered = d.set.keys, d.set.valueSize, true, true
	w.connections, w.pipeline = clients, scalePipeline
	if w.requests == 0 {
		w.duration = d.bench.diskOptions.duration
	}
	if w.sequential {
		w.firstKey = d.nextKey
	}
	return w
}

// runRound resumes the server for one round. readsPerLookup is 0 if the server does not report it.
func (d *scaleServer) runRound(w workload) (sample diskSample, readsPerLookup float64, err error) {
	if err := d.resume(); err != nil {
		return sample, 0, err
	}
	w = d.complete(w)
	lookupsBefore, readsBefore := d.lookupCounts()
	if sample, err = d.measure(w); err != nil {
		return sample, 0, err
	}
	if lookups, reads := d.lookupCounts(); lookups > lookupsBefore {
		readsPerLookup = (reads - readsBefore) / (lookups - lookupsBefore)
	}
	if w.sequential {
		d.nextKey += sample.requests + w.connections*w.pipeline
	}
	return sample, readsPerLookup, d.suspend()
}

// lookupCounts returns Larder's counts of cold lookups and of their reads, or zeros.
func (d *scaleServer) lookupCounts() (lookups, reads float64) {
	if d.name != "larder" {
		return 0, 0
	}
	counters, _ := d.bench.infoCounters(d.server) // a dead server fails the workload
	return counters["cold_lookups"], counters["cold_lookup_file_reads"]
}

// startFilled starts a server on a copy of its filled directory, with an empty page cache. It returns the time until the first reply to
// a GET. The caller closes d, also after an error.
func (s *scaleSession) startFilled(d *diskServer, e diskEngine) (time.Duration, error) {
	if err := d.start(e); err != nil {
		return 0, err
	}
	d.server.destroy()
	if err := os.CopyFS(d.server.dir, os.DirFS(s.filledDir(e.name))); err != nil {
		return 0, err
	}
	if err := dropPageCache(d.server.dir, true); err != nil && d.cgroup != nil {
		return 0, err
	}
	begun := time.Now()
	if err := d.server.launch(); err != nil {
		return 0, err
	}
	err := d.server.await(s.ctx, string(encodeCommand("GET", string(scatteredKeyOf(0)))), fmt.Sprintf("$%d\r\n", d.set.valueSize))
	return time.Since(begun), err
}
