package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The cores benchmark shows how one shard scales. It restricts Larder to 1, 2, 4 … CPUs, and gives the load generator the
// others. With all CPUs, the two share them. For each number of CPUs there is one server whose data fits into memory and
// one whose data does not. They are loaded once, and each round runs every workload on one number after the other.
//
// The time per command under the shard's exclusive lock bounds the throughput on any number of CPUs.

const (
	coldDataRatio    = 8 // size of the cold server's values over its maxmemory
	minColdMemoryMB  = 16
	maxColdLockMicro = 0.2
	minCoresDuration = 200 * time.Millisecond
	exclusiveLockKey = "larder_exclusive_lock_usec"
)

// coresOptions are the flags of the cores benchmark. Zero values are replaced by defaults.
type coresOptions struct {
	keys     int
	duration time.Duration
}

func (o *coresOptions) register() {
	flag.IntVar(&o.keys, "cores-keys", 0, "cores: number of keys in each server; default 300000, or 20000 with -quick")
	flag.DurationVar(&o.duration, "cores-duration", 0, "cores: length of each workload; default 3s divided by the number of core counts but at most 1.5s, or 300ms with -quick")
}

// complete fills in the defaults and validates the options.
func (o *coresOptions) complete(quick bool) error {
	if quick {
		o.keys, o.duration = cmp.Or(o.keys, 20_000), cmp.Or(o.duration, 300*time.Millisecond)
	}
	counts := max(len(coreCounts(runtime.NumCPU())), 2)
	o.keys, o.duration = cmp.Or(o.keys, 300_000), cmp.Or(o.duration, 3*time.Second/time.Duration(counts))
	if o.keys < 10 || o.duration < minCoresDuration {
		return fmt.Errorf("-cores-keys must be at least 10, and -cores-duration at least %v", minCoresDuration)
	}
	return nil
}

// coreCounts returns the powers of two below cpus, and cpus.
func coreCounts(cpus int) (counts []int) {
	for n := 1; n < cpus; n *= 2 {
		counts = append(counts, n)
	}
	return append(counts, cpus)
}

// parseCPUList expands a list such as "0-3,8".
func parseCPUList(list string) (cpus []string, err error) {
	for span := range strings.SplitSeq(list, ",") {
		first, last, _ := strings.Cut(span, "-")
		from, errFrom := strconv.Atoi(first)
		to, errTo := strconv.Atoi(cmp.Or(last, first))
		if err := errors.Join(errFrom, errTo); err != nil {
			return nil, fmt.Errorf("the list of CPUs %q: %w", list, err)
		}
		for cpu := from; cpu <= to; cpu++ {
			cpus = append(cpus, strconv.Itoa(cpu))
		}
	}
	return cpus, nil
}

// coreSetup is the pair of servers for one number of CPUs.
type coreSetup struct {
	name       string
	clientCPUs []string
	hot, cold  *server
}

// coreSeries holds the samples of one row of the report.
type coreSeries struct {
	work, unit string
	atMost     float64
	samples    map[*coreSetup][]float64
}

// coresRun is one run of the cores benchmark.
type coresRun struct {
	*bench
	series []*coreSeries
}

func (r *coresRun) add(s *coreSetup, work, unit string, atMost, sample float64) {
	i := slices.IndexFunc(r.series, func(x *coreSeries) bool { return x.work == work })
	if i < 0 {
		i = len(r.series)
		r.series = append(r.series, &coreSeries{work, unit, atMost, map[*coreSetup][]float64{}})
	}
	r.series[i].samples[s] = append(r.series[i].samples[s], sample)
	fmt.Fprintf(os.Stderr, "%s, %s: %s %s\n", work, s.name, number(sample), unit)
}

// cores runs the cores benchmark.
func (b *bench) cores() (err error) {
	allowed, err := procField(os.Getpid(), "status", "Cpus_allowed_list")
	if err != nil {
		return err
	}
	cpus, err := parseCPUList(allowed)
	if err != nil {
		return err
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	defer func() { err = errors.Join(err, pinSelf(allowed)) }()
	r := &coresRun{bench: b}
	var setups []*coreSetup
	for _, n := range coreCounts(len(cpus)) {
		s := &coreSetup{name: fmt.Sprint(n, " cores"), clientCPUs: cpus[n:]}
		if n == 1 {
			s.name = "1 core"
		}
		if n == len(cpus) {
			s.name, s.clientCPUs = s.name+" shared with the load", cpus
		}
		defer func() { s.hot.destroy(); s.cold.destroy() }()
		if err := r.startServers(s, cpus[:n]); err != nil {
			return err
		}
		setups = append(setups, s)
	}
	for round := range b.rounds {
		for i := range setups {
			if err := r.runWorkloads(setups[(round+i)%len(setups)], len(cpus)); err != nil {
				return err
			}
		}
	}
	r.addRows(setups)
	return nil
}

func (r *coresRun) coldMemoryMB() int {
	return max(r.coresOptions.keys*diskValueSize/coldDataRatio>>20, minColdMemoryMB)
}

// addRows adds the medians to the report.
func (r *coresRun) addRows(setups []*coreSetup) {
	for _, x := range r.series {
		for _, s := range setups {
			if samples := x.samples[s]; len(samples) > 0 {
				r.report.valueOfRounds(x.work+", "+s.name, x.unit, samples, nil, x.atMost)
			}
		}
	}
	r.report.note("cores: one shard, appendfsync everysec, %s keys, %d connections, %v per workload. Hot values have %d bytes. Cold values have %d bytes, "+
		"with %d MiB of memory and the files in the page cache.",
		number(float64(r.coresOptions.keys)), clients, r.coresOptions.duration, valueBytes, diskValueSize, r.coldMemoryMB())
	if !slices.ContainsFunc(r.series, func(x *coreSeries) bool { return x.atMost == maxColdLockMicro }) {
		r.report.note("cores: the time under the exclusive lock per cold GET is missing, because INFO lacks %s or no key was cold.", exclusiveLockKey)
	}
}

// startServers starts and loads the servers of s on the given CPUs.
func (r *coresRun) startServers(s *coreSetup, cpus []string) (err error) {
	start := func(valueSize int, directives ...string) (*server, error) {
		args := []string{"taskset", "--cpu-list", strings.Join(cpus, ","), r.larder, "server", "--admin-port", "-1", "--appendfsync", "everysec"}
		srv, err := r.start("larder", append(args, directives...))
		if err != nil {
			return srv, err
		}
		keys := r.coresOptions.keys
		if _, err := r.drive(srv, workload{keys: keys, valueSize: valueSize, connections: fillers, pipeline: fillDepth, writeShare: 1, sequential: true, requests: keys}); err != nil {
			return srv, err
		}
		if err := r.runCommand(srv, '+', "SAVE"); err != nil {
			return srv, err
		}
		return srv, awaitIdle(srv)
	}
	if s.cold, err = start(diskValueSize, "--maxmemory", fmt.Sprint(r.coldMemoryMB(), "mb")); err != nil {
		return err
	}
	s.hot, err = start(valueBytes)
	return err
}

// runWorkloads runs one round on the servers of s.
func (r *coresRun) runWorkloads(s *coreSetup, cpus int) error {
	if err := pinSelf(strings.Join(s.clientCPUs, ",")); err != nil {
		return err
	}
	runtime.GOMAXPROCS(max(min(len(s.clientCPUs), cpus/2), 1))
	get := workload{keys: r.coresOptions.keys, valueSize: valueBytes, connections: clients, pipeline: 16, duration: r.coresOptions.duration}
	set, cold := get, get
	set.writeShare, cold.valueSize = 1, diskValueSize
	if err := r.measureThroughput(s, s.hot, "SET", set); err != nil {
		return err
	}
	if err := r.measureThroughput(s, s.hot, "hot GET", get); err != nil {
		return err
	}
	return r.measureThroughput(s, s.cold, "cold GET", cold)
}

// measureThroughput runs a workload on one of the servers of s. On the cold server, the time under the lock is divided
// by the keys that were read from the store.
func (r *coresRun) measureThroughput(s *coreSetup, srv *server, name string, w workload) error {
	before, err := r.infoCounters(srv)
	if err != nil {
		return err
	}
	result, err := r.drive(srv, w)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	after, err := r.infoCounters(srv)
	if err != nil {
		return err
	}
	r.add(s, name+", pipeline 16", "/s", 0, result.rate())
	commands, atMost := float64(result.requests), 0.0
	if srv == s.cold {
		commands, atMost = after["cold_key_reads"]-before["cold_key_reads"], maxColdLockMicro
	}
	if locked, ok := after[exclusiveLockKey]; ok && commands > 0 {
		r.add(s, "exclusive lock per "+name, "µs", atMost, (locked-before[exclusiveLockKey])/commands)
	}
	return awaitIdle(srv)
}

// infoCounters returns the numeric fields of INFO.
func (b *bench) infoCounters(s *server) (map[string]float64, error) {
	conns, err := b.connect(s, 1)
	defer conns.close()
	if err != nil {
		return nil, err
	}
	info, err := conns.list[0].info("everything")
	counters := map[string]float64{}
	for line := range strings.Lines(info) {
		name, text, _ := strings.Cut(strings.TrimSpace(line), ":")
		if n, err := strconv.ParseFloat(text, 64); err == nil {
			counters[name] = n
		}
	}
	return counters, err
}
