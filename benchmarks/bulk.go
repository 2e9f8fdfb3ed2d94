package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// The bulk benchmark measures how long a backup and a new replica take: on an idle machine, beside busy processes, and a replica
// also beside clients. A data set is loaded once, and each round starts Larder on a copy of that directory.

// Targets of the bulk benchmark.
const (
	minReplicaSpeed = 1   // over Kvrocks's, when idle
	maxBackupTime   = 4   // over that of its restore, when idle
	maxBulkP99      = 25  // ms
	maxBulkPause    = 100 // ms
	maxBusyTime     = 5   // over that when idle
)

const (
	bulkRate     = 20_000 // requests per second
	bulkMemoryMB = 256
	bulkTimeout  = 20 * time.Minute // of one copy
	bulkPoll     = 100 * time.Millisecond
)

// Values of -bulk-runs, in three groups: the work, the data set, and what else runs on the machine.
var (
	bulkWork       = []string{"backup", "replica"}
	bulkDataSets   = []string{"large", "small"}
	bulkConditions = []string{"idle", "clients", "busy"}
)

// bulkOptions are the flags of the bulk benchmark.
type bulkOptions struct {
	scale  float64
	runs   string
	rounds int
}

func (o *bulkOptions) register() {
	flag.Float64Var(&o.scale, "bulk-scale", 0, "bulk: factor for the number of keys and the memory; default 1, or 0.02 with -quick")
	flag.StringVar(&o.runs, "bulk-runs", "", "bulk: comma-separated selection of backup, replica; large, small; idle, clients, busy; a group that is not named runs whole")
}

// complete fills in the defaults and validates the options. rounds is the -rounds flag.
func (o *bulkOptions) complete(quick bool, rounds int) error {
	if quick {
		o.scale, rounds = cmp.Or(o.scale, 0.02), cmp.Or(rounds, 1)
	}
	o.scale, o.rounds = cmp.Or(o.scale, 1), cmp.Or(rounds, 3)
	if !(o.scale >= 0.001 && o.scale <= 1000) {
		return errors.New("-bulk-scale must be from 0.001 to 1000")
	}
	known := slices.Concat(bulkWork, bulkDataSets, bulkConditions)
	for run := range strings.SplitSeq(o.runs, ",") {
		if run != "" && !slices.Contains(known, run) {
			return fmt.Errorf("-bulk-runs: there is no run %q; the runs are %s", run, strings.Join(known, ", "))
		}
	}
	return nil
}

// selected returns the members of a group that -bulk-runs names, or all if it names none.
func (o *bulkOptions) selected(group []string) []string {
	named := slices.DeleteFunc(slices.Clone(group), func(run string) bool { return !slices.Contains(strings.Split(o.runs, ","), run) })
	if len(named) == 0 {
		return group
	}
	return named
}

// bulkSession measures one data set.
type bulkSession struct {
	*bench
	keys, valueSize, memoryMB int
	key                       func(int) []byte
	rate                      float64 // of the clients' requests, per second

	cluster  *cluster // its first node is the source
	template string   // the source's data directory after the load
	kvrocks  func() (*server, error)
	master   *server // of Kvrocks; nil if it is skipped

	samples map[bulkKey][]float64
}

// bulkKey identifies a series of samples. work may also be "restore" or "kvrocks".
type bulkKey struct{ work, condition, metric string }

// bulk runs the bulk benchmark.
func (b *bench) bulk() error {
	o := &b.bulkOptions
	engines, err := b.diskEngines()
	if err != nil {
		return err
	}
	b.report.Bulk = &bulkReport{Rounds: o.rounds}
	for _, dataSet := range o.selected(bulkDataSets) {
		s := &bulkSession{bench: b, keys: int(1e6 * o.scale), valueSize: diskValueSize, memoryMB: max(int(bulkMemoryMB*o.scale), 16),
			key: keyOf, rate: bulkRate, samples: map[bulkKey][]float64{}}
		if dataSet == "small" {
			s.keys, s.valueSize = 4*s.keys, smallValueSize
		}
		if len(engines) > 1 && slices.Contains(o.selected(bulkWork), "replica") {
			s.kvrocks = func() (*server, error) { return engines[1].start(s.memoryMB) }
		}
		if err := s.run(); err != nil {
			return err
		}
		s.summarize()
	}
	return nil
}

// run loads the data set and runs all rounds.
func (s *bulkSession) run() (err error) {
	if s.cluster, err = s.startCluster(1, 1, "--appendfsync", "everysec", "--maxmemory", fmt.Sprint(s.memoryMB, "mb")); err != nil {
		return err
	}
	s.template = filepath.Join(s.dir, "bulk-template")
	defer func() {
		s.cluster.destroy()
		s.master.destroy()
		err = errors.Join(err, os.RemoveAll(s.template))
	}()
	if err := s.load(); err != nil {
		return err
	}
	o := &s.bulkOptions
	for range o.rounds {
		for _, condition := range o.selected(bulkConditions) {
			for _, work := range o.selected(bulkWork) {
				measure := s.measureBackup
				if work == "replica" {
					measure = s.measureReplica
				}
				if err := measure(condition); err != nil {
					return fmt.Errorf("%s, %s: %w", work, condition, err)
				}
			}
		}
	}
	return nil
}

// load fills the servers, and moves Larder's data directory to the template.
func (s *bulkSession) load() (err error) {
	source := s.cluster.nodes[0]
	if err := s.fill(source, s.keys, keyOf, s.valueSize); err != nil {
		return err
	}
	if err := s.runCommand(source, '+', "SAVE"); err != nil {
		return err
	}
	if err := s.awaitAllIdle(source); err != nil {
		return err
	}
	source.kill()
	if err := os.Rename(source.dir, s.template); err != nil || s.kvrocks == nil {
		return err
	}
	if s.master, err = s.kvrocks(); err != nil {
		return err
	}
	if err := s.fill(s.master, s.keys, keyOf, s.valueSize); err != nil {
		return err
	}
	return s.awaitAllIdle(s.master)
}

// startSource starts the source on a fresh copy of the template, and waits until it is idle.
func (s *bulkSession) startSource() (*server, error) {
	source := s.cluster.nodes[0]
	if err := os.CopyFS(source.dir, os.DirFS(s.template)); err != nil {
		return nil, err
	}
	syscall.Sync()
	if source.cgroup != nil { // the copy's pages are charged to this process
		if err := dropPageCache(source.dir, false); err != nil {
			return nil, err
		}
	}
	if err := source.launch(); err != nil {
		return nil, err
	}
	if err := source.await(s.ctx, "SET ready 1\r\n", "+OK"); err != nil {
		return nil, err
	}
	return source, s.awaitAllIdle(source)
}

// measureBackup measures larder backup now, and the restore of that backup.
func (s *bulkSession) measureBackup(condition string) error {
	if condition == "clients" {
		fmt.Fprintln(os.Stderr, "backup, clients: see -only beside -beside-events backup")
		return nil
	}
	source, err := s.startSource()
	if err != nil {
		return err
	}
	location, restored := filepath.Join(s.dir, "bulk-backup"), filepath.Join(s.dir, "bulk-restored")
	defer os.RemoveAll(location)
	defer os.RemoveAll(restored)
	err = s.measure("backup", condition, source, func() error {
		_, err := s.runLarder("backup", "now", "--addr", source.addr(), "--to", location)
		return err
	})
	source.destroy()
	if err != nil {
		return err
	}
	return s.measure("restore", condition, nil, func() error {
		_, err := s.runLarder("restore", location, "--dir", restored)
		return err
	})
}

// measureReplica measures the time from the start of an empty server until it has a write that followed the data set.
func (s *bulkSession) measureReplica(condition string) error {
	source, err := s.startSource()
	if err != nil {
		return err
	}
	err = s.measure("replica", condition, source, func() error {
		if _, err := s.cluster.addNode(); err != nil {
			return err
		}
		c := failoverConn{ctx: s.ctx, addrs: []string{source.addr()}}
		defer c.close()
		request := fmt.Appendf(nil, "SET ready 1\r\nWAIT 1 %d\r\n", 5*bulkPoll.Milliseconds())
		return s.poll(bulkTimeout, bulkPoll, func() (bool, error) {
			replies, _ := c.do(request, 2) // a timeout is retried
			return string(replies) == "+OK\r\n:1\r\n", nil
		})
	})
	s.cluster.destroy()
	if s.cluster.nodes = s.cluster.nodes[:1]; err != nil || s.master == nil {
		return err
	}
	return s.measureKvrocksReplica(condition)
}

// measureKvrocksReplica is measureReplica for Kvrocks.
func (s *bulkSession) measureKvrocksReplica(condition string) error {
	if err := s.restartMaster(); err != nil {
		return err
	}
	var replica *server
	defer func() { replica.destroy() }()
	return s.measure("kvrocks", condition, s.master, func() (err error) {
		marker := strconv.FormatInt(time.Now().UnixNano(), 10)
		if err := s.runCommand(s.master, '+', "SET", "ready", marker); err != nil {
			return err
		}
		if replica, err = s.kvrocks(); err != nil {
			return err
		}
		if err := s.runCommand(replica, '+', "SLAVEOF", "127.0.0.1", strconv.Itoa(s.master.port)); err != nil {
			return err
		}
		return s.poll(bulkTimeout, bulkPoll, func() (bool, error) {
			return replica.probe("GET ready\r\n", fmt.Sprintf("$%d\r\n%s", len(marker), marker)) == nil, nil
		})
	})
}

// restartMaster makes Kvrocks forget the checkpoint of the previous copy, which it would send again, and lets it keep the
// WAL files that a replica needs after the copy.
func (s *bulkSession) restartMaster() error {
	s.master.kill()
	if at := slices.Index(s.master.args, "--rocksdb.wal_ttl_seconds"); at >= 0 {
		s.master.args = s.master.args[:at]
	}
	if err := errors.Join(os.RemoveAll(filepath.Join(s.master.dir, "checkpoint")), s.master.launch()); err != nil {
		return err
	}
	if err := s.master.await(s.ctx, "PING\r\n", "+PONG"); err != nil {
		return err
	}
	return s.awaitAllIdle(s.master)
}

// measure times do under a condition. Clients send their requests to source.
func (s *bulkSession) measure(work, condition string, source *server, do func() error) (err error) {
	var stopClients func() (*recording, error)
	switch condition {
	case "busy":
		for range 2 {
			spin := exec.CommandContext(s.ctx, "sh", "-c", "while :; do :; done")
			killOnParentExit(spin)
			if err := spin.Start(); err != nil {
				return err
			}
			defer func() { _, _ = spin.Process.Kill(), spin.Wait() }()
		}
	case "clients":
		if stopClients, err = s.startClients(source); err != nil {
			return err
		}
		defer stopClients()
	}
	begun := time.Now()
	if err := do(); err != nil {
		return err
	}
	ended := time.Now()
	record := func(metric string, value float64) {
		key := bulkKey{work, condition, metric}
		s.samples[key] = append(s.samples[key], value)
		fmt.Fprintf(os.Stderr, "%s, %s: %s %s\n", work, condition, number(value), metric)
	}
	record("s", ended.Sub(begun).Seconds())
	if stopClients == nil {
		return nil
	}
	r, err := stopClients()
	if err != nil {
		return err
	}
	if r.failed > 0 {
		s.report.note("%s: %d requests failed, the first with %s", work, r.failed, r.firstError)
	}
	record("ms p99", max(r.reads.percentile(99), r.writes.percentile(99)))
	record("ms pause", max(r.reads.percentile(100), r.writes.percentile(100)))
	return nil
}

// startClients sends GET and SET of random keys at s.rate, and returns after a second, which is not recorded. stop may be
// called repeatedly.
func (s *bulkSession) startClients(source *server) (stop func() (*recording, error), err error) {
	g := &generator{ctx: s.ctx}
	load := phase{rate: s.rate, finished: lasting(time.Second), next: getsAndSets(0.5, smallValueSize, func() []byte { return s.key(rand.IntN(s.keys)) })}
	if err = g.connect(source.port, clients); err == nil {
		_, err = g.run(load)
	}
	if err != nil {
		g.close()
		return nil, err
	}
	return g.runInBackground(load), nil
}

// summarize adds the rows of the data set to the report. A ratio pairs the samples of the same round.
func (s *bulkSession) summarize() {
	r, dataSet := s.report.Bulk, fmt.Sprintf("%s × %d bytes", number(float64(s.keys)), s.valueSize)
	add := func(name string, samples []float64, t target) {
		if len(samples) > 0 {
			r.Rows = append(r.Rows, bulkRow{dataSet, name, samples, t})
		}
	}
	seconds := func(work, condition string) []float64 { return s.samples[bulkKey{work, condition, "s"}] }
	for _, work := range []string{"backup", "restore", "replica", "kvrocks"} {
		name, p99, pause, busy := work, target{AtMost: maxBulkP99}, target{AtMost: maxBulkPause}, target{AtMost: maxBusyTime}
		if !slices.Contains(bulkWork, work) {
			name, p99, pause, busy = strings.Replace(work, "kvrocks", "replica of Kvrocks", 1), target{}, target{}, target{}
		}
		for _, condition := range bulkConditions {
			add(name+", "+condition+": seconds", seconds(work, condition), target{})
		}
		add(name+", clients: their p99, ms", s.samples[bulkKey{work, "clients", "ms p99"}], p99)
		add(name+", clients: their longest pause, ms", s.samples[bulkKey{work, "clients", "ms pause"}], pause)
		add(name+", busy: time over that when idle", ratios(seconds(work, "busy"), seconds(work, "idle")), busy)
	}
	add("backup, idle: time over that of its restore", ratios(seconds("backup", "idle"), seconds("restore", "idle")), target{AtMost: maxBackupTime})
	add("replica, idle: speed over Kvrocks's", ratios(seconds("kvrocks", "idle"), seconds("replica", "idle")), target{AtLeast: minReplicaSpeed})
}

// ratios divides the samples of the same rounds.
func ratios(a, b []float64) (list []float64) {
	for i := range min(len(a), len(b)) {
		list = append(list, a[i]/b[i])
	}
	return list
}

// bulkReport holds the results of the bulk benchmark.
type bulkReport struct {
	Rounds int       `json:"rounds"`
	Rows   []bulkRow `json:"rows"`
}

// bulkRow is one result, with a sample for each round.
type bulkRow struct {
	DataSet string    `json:"data_set"`
	Name    string    `json:"name"`
	Samples []float64 `json:"samples"`
	Target  target    `json:"target"`
}

func (r *bulkReport) print(out io.Writer) {
	fmt.Fprintf(out, "Median (range) of %d rounds.\n\n| values | | result | target | |\n|---|---|---|---|---|\n", r.Rounds)
	for _, row := range r.Rows {
		bound, met := "", ""
		switch t, result := row.Target, median(row.Samples); {
		case t.AtMost > 0:
			bound, met = "at most "+number(t.AtMost), verdict(result <= t.AtMost)
		case t.AtLeast > 0:
			bound, met = "at least "+number(t.AtLeast), verdict(result >= t.AtLeast)
		}
		fmt.Fprintf(out, "| %s | %s | %s | %s | %s |\n", row.DataSet, row.Name, medianAndRange(row.Samples), bound, met)
	}
}
