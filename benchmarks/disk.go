package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The disk benchmark compares Larder with Kvrocks on data that is several times larger than memory. Each round starts each server on
// an empty directory and loads it again, so no round inherits compaction debt from another. Only one server runs at a time.

const (
	diskValueSize  = 1000
	smallValueSize = 100
	scaleValueSize = 300
	diskKeySize    = 16 // of keyOf
	hotKeys        = 1000
)

// Names of the runs. Those from runMain to runAmplification share one loaded server.
const (
	runMain          = "main"
	runHot           = "hot"
	runUncached      = "uncached"
	runAmplification = "amplification"
	runSmall         = "small"
	runScale         = "scale"
	runEvict         = "evict"
)

var diskRuns = []string{runMain, runHot, runUncached, runAmplification, runSmall, runScale, runEvict}

// diskOptions are the flags of the disk benchmark. Zero values are replaced by defaults.
type diskOptions struct {
	keys        int
	memoryMB    int
	duration    time.Duration
	idleTimeout time.Duration
	runs        string
	kvrocks     string
	rounds      int
}

func (o *diskOptions) register() {
	flag.IntVar(&o.keys, "disk-keys", 0, "disk: keys with values of 1000 bytes, from which all other sizes follow; default 2000000, or 100000 with -quick")
	flag.IntVar(&o.memoryMB, "disk-memory", 0, "disk: memory of each server in MiB; default 256 for 2000000 keys, and in proportion, but at least 16")
	flag.DurationVar(&o.duration, "disk-duration", 0, "disk: length of each timed workload; default 10s, or 1s with -quick")
	flag.DurationVar(&o.idleTimeout, "disk-settle", 20*time.Second, "disk: longest wait for a server to become idle after a load")
	flag.StringVar(&o.runs, "disk-runs", strings.Join(diskRuns, ","), "disk: comma-separated runs")
	flag.StringVar(&o.kvrocks, "kvrocks", os.Getenv("KVROCKS"), "bulk, disk and steady: the kvrocks binary, or none; default: $KVROCKS, or kvrocks in $PATH")
}

// complete fills in the defaults and validates the options. rounds is the -rounds flag.
func (o *diskOptions) complete(quick bool, rounds int) error {
	if quick {
		o.keys, o.duration, rounds = cmp.Or(o.keys, 100_000), cmp.Or(o.duration, time.Second), cmp.Or(rounds, 1)
	}
	o.keys, o.duration, o.rounds = cmp.Or(o.keys, 2_000_000), cmp.Or(o.duration, 10*time.Second), cmp.Or(rounds, 3)
	o.memoryMB = cmp.Or(o.memoryMB, max(o.keys*256/2_000_000, 16))
	if o.keys < hotKeys || o.memoryMB < 16 || o.duration < 0 || o.rounds < 0 {
		return fmt.Errorf("-disk-keys must be at least %d, -disk-memory at least 16, and -disk-duration and -rounds positive", hotKeys)
	}
	for run := range strings.SplitSeq(o.runs, ",") {
		if !slices.Contains(diskRuns, run) {
			return fmt.Errorf("-disk-runs: there is no run %q; the runs are %s", run, strings.Join(diskRuns, ", "))
		}
	}
	return nil
}

func (o *diskOptions) wants(runs ...string) bool {
	return slices.ContainsFunc(strings.Split(o.runs, ","), func(run string) bool { return slices.Contains(runs, run) })
}

// diskEngine is one of the servers that are compared.
type diskEngine struct {
	name  string
	start func(memoryMB int, extra ...string) (*server, error)
}

func (b *bench) diskEngines() ([]diskEngine, error) {
	engines := []diskEngine{{"larder", func(memoryMB int, extra ...string) (*server, error) {
		return b.startLarder(append([]string{"--appendfsync", "everysec", "--admin-port", "-1", "--maxmemory", fmt.Sprint(memoryMB, "mb")}, extra...)...)
	}}}
	if b.diskOptions.kvrocks == "none" {
		return engines, nil
	}
	program, err := exec.LookPath(cmp.Or(b.diskOptions.kvrocks, "kvrocks"))
	if err != nil && b.diskOptions.kvrocks != "" {
		return nil, err
	}
	if err != nil {
		b.report.note("Kvrocks is skipped: it is not in $PATH. Install the conda-forge package kvrocks, or name the binary with -kvrocks.")
		return engines, nil
	}
	version, err := exec.CommandContext(b.ctx, program, "--version").Output()
	if err != nil {
		return nil, err
	}
	b.report.note("%s: half of the memory as block cache, two write buffers of an eighth each, WAL without sync.", strings.TrimSpace(string(version)))
	return append(engines, diskEngine{"kvrocks", func(memoryMB int, _ ...string) (*server, error) { return b.startKvrocks(program, memoryMB) }}), nil
}

func (b *bench) startKvrocks(program string, memoryMB int) (*server, error) {
	s, err := b.prepare("kvrocks", nil)
	if err != nil {
		return nil, err
	}
	s.args = []string{program, "--port", strconv.Itoa(s.port), "--bind", "127.0.0.1", "--dir", s.dir, "--log-level", "warning",
		"--rocksdb.block_cache_size", strconv.Itoa(memoryMB / 2), "--rocksdb.write_buffer_size", strconv.Itoa(memoryMB / 8),
		"--rocksdb.max_write_buffer_number", "2",
		"--rocksdb.wal_ttl_seconds", "0", "--rocksdb.wal_size_limit_mb", "0"} // by default, old WAL files are kept for replicas
	if err := s.launch(); err != nil {
		return nil, err
	}
	return s, s.await(b.ctx, "PING\r\n", "+PONG")
}

// disk runs the disk benchmark.
func (b *bench) disk() error {
	engines, err := b.diskEngines()
	if err != nil {
		return err
	}
	o := &b.diskOptions
	b.report.Disk = &diskReport{Setup: fmt.Sprintf("%s keys with incompressible values of %d bytes, %d MiB of memory, %d connections, %v per workload. Median (range) of %d rounds.",
		number(float64(o.keys)), diskValueSize, o.memoryMB, clients, o.duration, o.rounds)}
	parts := []struct {
		wanted bool
		run    func(*diskSession) error
	}{
		{o.wants(runMain, runHot, runUncached, runAmplification), (*diskSession).largeValues},
		{o.wants(runSmall), (*diskSession).smallValues},
		{o.wants(runScale), (*diskSession).tenfoldKeys},
		{o.wants(runEvict), (*diskSession).evicting},
	}
	for _, part := range parts {
		for round := 0; part.wanted && round < o.rounds; round++ {
			for i := range engines {
				d := &diskSession{bench: b, engine: engines[(i+round)%len(engines)]}
				err := part.run(d)
				d.server.destroy()
				if err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// diskSession is one server in one round.
type diskSession struct {
	*bench
	engine diskEngine
	server *server
}

// largeValues has the runs that share the main data set. Reads come first, because writes leave background work behind.
func (d *diskSession) largeValues() (err error) {
	o := &d.diskOptions
	if d.server, err = d.engine.start(o.memoryMB); err != nil {
		return err
	}
	base := workload{keys: o.keys, valueSize: diskValueSize, connections: clients, pipeline: 1, duration: o.duration}
	if err := d.load("load new keys, pipeline 16", base); err != nil {
		return err
	}
	var steps []func() error
	add := func(run, name string, change func(*workload)) {
		if o.wants(run) {
			w := base
			change(&w)
			steps = append(steps, func() error { _, err := d.measure(name, w); return err })
		}
	}
	add(runMain, "GET, uniform", func(*workload) {})
	add(runMain, "GET, uniform, pipeline 16", func(w *workload) { w.pipeline = 16 })
	add(runMain, "GET, one connection, pipeline 64", func(w *workload) { w.connections, w.pipeline = 1, 64 })
	add(runMain, "GET, Zipf 0.99", func(w *workload) { w.zipf = true })
	if o.wants(runHot) {
		steps = append(steps, func() error { return d.hotBesideCold(base) })
	}
	add(runUncached, "GET, uniform, page cache dropped", func(w *workload) { w.dropCache = true })
	add(runUncached, "GET, uniform, pipeline 16, page cache dropped", func(w *workload) { w.dropCache, w.pipeline = true, 16 })
	add(runMain, "half GET, half SET, Zipf 0.99", func(w *workload) { w.zipf, w.writeShare = true, 0.5 })
	add(runMain, "overwrite random keys, pipeline 16", func(w *workload) { w.writeShare, w.pipeline = 1, 16 })
	if o.wants(runAmplification) {
		steps = append(steps, func() error { return d.amplification(base) })
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// load sets each of the workload's keys once, and waits for the server to become idle.
func (d *diskSession) load(name string, w workload) error {
	w.writeShare, w.pipeline, w.sequential, w.requests = 1, 16, true, w.keys-w.firstKey
	if _, err := d.measure(name, w); err != nil {
		return err
	}
	return d.awaitAllIdleFor(d.diskOptions.idleTimeout, d.server)
}

// hotBesideCold compares the p99 of GETs of keys in memory, with and without cold GETs at half their maximum rate.
func (d *diskSession) hotBesideCold(cold workload) error {
	peak, err := d.drive(d.server, cold)
	if err != nil {
		return err
	}
	hot := cold
	hot.keys, hot.connections = hotKeys, 4
	warm := hot
	warm.duration = min(hot.duration, 3*time.Second)
	if _, err := d.drive(d.server, warm); err != nil {
		return err
	}
	hot.rate, cold.rate = 4000, peak.rate()/2
	alone, err := d.drive(d.server, hot)
	if err != nil {
		return err
	}
	coldErr := make(chan error)
	go func() { _, err := d.drive(d.server, cold); coldErr <- err }()
	beside, err := d.drive(d.server, hot)
	if err = errors.Join(err, <-coldErr); err != nil {
		return err
	}
	d.addMetric("p99 of hot GETs alone, ms", alone.p99(), target{})
	d.addMetric("p99 of hot GETs beside cold GETs at half their maximum rate, ms", beside.p99(), target{})
	d.addMetric("p99 of hot GETs beside cold GETs, over p99 alone", beside.p99()/alone.p99(), target{AtMost: 2})
	return nil
}

// amplification overwrites the data set three times at random. The third pass is the steady state, and only its writes are counted.
func (d *diskSession) amplification(w workload) error {
	w.writeShare, w.pipeline, w.requests = 1, 16, 2*w.keys
	if _, err := d.drive(d.server, w); err != nil {
		return err
	}
	w.requests = w.keys
	s, err := d.measure("overwrite the data set for the third time, pipeline 16", w)
	if err != nil {
		return err
	}
	live := float64(w.keys * (diskKeySize + w.valueSize))
	d.addMetric("bytes written per byte overwritten", s.WrittenPerRequest/float64(diskKeySize+w.valueSize), target{AtMost: 4})
	d.addMetric("disk use over live data, without the log", s.DiskMB*(1<<20)/live, target{AtMost: 1.6})
	return nil
}

// smallValues has ten times the keys, with values of a tenth of the size.
func (d *diskSession) smallValues() (err error) {
	o := &d.diskOptions
	if d.server, err = d.engine.start(o.memoryMB); err != nil {
		return err
	}
	w := workload{keys: 10 * o.keys, valueSize: smallValueSize, connections: clients, pipeline: 1, duration: o.duration}
	prefix := fmt.Sprintf("%s values of %d bytes: ", number(float64(w.keys)), w.valueSize)
	if err := d.load(prefix+"load, pipeline 16", w); err != nil {
		return err
	}
	if _, err := d.measure(prefix+"GET, uniform", w); err != nil {
		return err
	}
	w.pipeline = 16
	if _, err := d.measure(prefix+"GET, uniform, pipeline 16", w); err != nil {
		return err
	}
	w.writeShare = 1
	_, err = d.measure(prefix+"overwrite, pipeline 16", w)
	return err
}

// tenfoldKeys compares the CPU time of a cold GET before and after the data set has grown tenfold. The server gets a quarter of the
// memory, so that most of the smaller set is cold too.
func (d *diskSession) tenfoldKeys() (err error) {
	o := &d.diskOptions
	if d.server, err = d.engine.start(max(o.memoryMB/4, 16)); err != nil {
		return err
	}
	w := workload{valueSize: scaleValueSize, connections: clients, pipeline: 16, duration: o.duration}
	var cpu []float64
	for _, keys := range []int{o.keys / 2, 5 * o.keys} {
		w.firstKey, w.keys = w.keys, keys
		prefix := fmt.Sprintf("%s values of %d bytes: ", number(float64(keys)), w.valueSize)
		if err := d.load(prefix+"load, pipeline 16", w); err != nil {
			return err
		}
		s, err := d.measure(prefix+"GET, uniform, pipeline 16", w)
		if err != nil {
			return err
		}
		cpu = append(cpu, s.CPUMicros)
	}
	d.addMetric("CPU time of a cold GET with ten times the keys, over that before", cpu[1]/cpu[0], target{AtMost: 1.5})
	return nil
}

// evicting writes the data set to a cache that has room for a quarter of it. Kvrocks cannot evict.
func (d *diskSession) evicting() (err error) {
	if d.engine.name != "larder" {
		return nil
	}
	o := &d.diskOptions
	maxdisk := max(o.keys*diskValueSize/4, 16<<20)
	if d.server, err = d.engine.start(o.memoryMB, "--maxdisk", strconv.Itoa(maxdisk), "--maxmemory-policy", "allkeys-lru"); err != nil {
		return err
	}
	fits := maxdisk / diskValueSize
	w := workload{keys: fits, valueSize: diskValueSize, connections: clients, pipeline: 16, writeShare: 1, sequential: true, requests: fits}
	if _, err := d.drive(d.server, w); err != nil {
		return err
	}
	w.firstKey, w.keys, w.requests = fits, 5*fits, 4*fits
	fewest, largest := w.keys, int64(0)
	stop := every(200*time.Millisecond, func() {
		if keys, err := d.server.keys(); err == nil { // a dead server fails the workload
			fewest = min(fewest, keys)
		}
		data, log := directoryUse(d.server.dir)
		largest = max(largest, data+log)
	})
	_, err = d.measure("SET new keys while maxdisk evicts, pipeline 16", w)
	stop()
	if err != nil {
		return err
	}
	d.addMetric("evicting: least live data over maxdisk", float64(fewest*(diskKeySize+diskValueSize))/float64(maxdisk), target{AtLeast: 0.5})
	d.addMetric("evicting: largest size of data and log over maxdisk", float64(largest)/float64(maxdisk), target{})
	return nil
}
