package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"time"
)

// The reshard benchmark migrates half the slots of a shard whose keys have TTLs, there and back again, and reports the
// megabytes of keys and values per second until the handover. Larder is one node with two shards. Kvrocks and Valkey are two
// processes each (reshard_peers.go). The run "replicas" has three Larder nodes, and alternates between idle and loaded migrations.

const (
	reshardMemoryMB = 256
	reshardTTL      = "86400" // seconds
	reshardPoll     = 40 * time.Millisecond

	minRateOverKvrocks = 0.6
	maxDropOverCopy    = 0.3
	minLoadedOverIdle  = 0.4
	maxLoadedP99Millis = 50
)

// reshardSlots are the slots that migrate.
var reshardSlots = []slotRange{{From: 0, To: 8191}}

// reshardOptions are the flags of the reshard benchmark. It also uses -kvrocks and -valkey.
type reshardOptions struct {
	scale      float64
	sets, runs string
	settle     time.Duration
}

func (o *reshardOptions) register() {
	flag.Float64Var(&o.scale, "reshard-scale", 0, "reshard: factor for the number of keys; default 1, or 0.05 with -quick")
	flag.StringVar(&o.sets, "reshard-sets", "small,large", "reshard: the data sets, of small (4 million values of 100 bytes) and large (a million of 1 KB)")
	flag.StringVar(&o.runs, "reshard-runs", "larder,kvrocks,valkey,replicas", "reshard: comma-separated selection of runs")
	flag.DurationVar(&o.settle, "reshard-settle", 30*time.Second, "reshard: the longest wait for background work to end before each migration")
}

// complete returns the options with their defaults.
func (o reshardOptions) complete(quick bool) reshardOptions {
	if quick {
		o.scale = cmp.Or(o.scale, 0.05)
	}
	o.scale = cmp.Or(o.scale, 1)
	return o
}

// reshardSet is a data set of the reshard benchmark.
type reshardSet struct {
	name            string
	keys, valueSize int
	moving          []int // the numbers of the keys in reshardSlots
}

// rate returns the megabytes of keys and values per second of a migration that took the given time.
func (s *reshardSet) rate(took time.Duration) float64 {
	return float64(len(s.moving)*(len(keyOf(0))+s.valueSize)) / 1e6 / took.Seconds()
}

// slotMover is a server, or a pair of them, with a data set whose slots migrate.
type slotMover interface {
	// move migrates reshardSlots to the second shard or back. It returns the times until the handover, and from then until
	// the source's copy is dropped, or 0 if the server does not report that.
	move(back bool) (copied, dropped time.Duration, err error)
	// owner returns the server that has the migrated slots after a move.
	owner(back bool) (*server, error)
	servers() []*server
	destroy()
}

// reshard runs the reshard benchmark.
func (b *bench) reshard() error {
	o := b.reshardOptions
	for _, set := range []reshardSet{{name: "small", keys: 4_000_000, valueSize: 100}, {name: "large", keys: 1_000_000, valueSize: 1000}} {
		if !listHas(o.sets, set.name) {
			continue
		}
		set.keys = max(int(float64(set.keys)*o.scale), 1000)
		for i := range set.keys {
			if containsSlot(reshardSlots, slotOf(keyOf(i))) {
				set.moving = append(set.moving, i)
			}
		}
		if err := b.reshardIdle(&set); err != nil {
			return err
		}
		if listHas(o.runs, "replicas") {
			if err := b.reshardReplicas(&set); err != nil {
				return err
			}
		}
	}
	return nil
}

// reshardIdle measures each selected server without clients.
func (b *bench) reshardIdle(set *reshardSet) error {
	kvrocks, _ := exec.LookPath(cmp.Or(b.diskOptions.kvrocks, "kvrocks")) // a missing server is skipped
	valkey := cmp.Or(b.peerOptions.valkey, os.Getenv("LARDER_VALKEY"))
	rates := map[string][]float64{}
	for _, run := range []struct {
		name, program string
		start         func(program string, set *reshardSet) (slotMover, error)
	}{
		{"larder", b.larder, func(_ string, set *reshardSet) (slotMover, error) { return b.startLarderMover(1, set) }},
		{"kvrocks", kvrocks, b.startKvrocksMover},
		{"valkey", valkey, b.startValkeyMover},
	} {
		if !listHas(b.reshardOptions.runs, run.name) {
			continue
		}
		if run.program == "" {
			b.report.note("%s is skipped: name its binary with -%[1]s.", run.name)
			continue
		}
		m, err := run.start(run.program, set)
		var drops []float64
		for round := 0; round < b.rounds && err == nil; round++ {
			var copied, dropped time.Duration
			copied, dropped, err = b.measureMove(m, set, round%2 == 1)
			rates[run.name], drops = append(rates[run.name], set.rate(copied)), append(drops, dropped.Seconds()/copied.Seconds())
		}
		if err == nil {
			b.report.note("%s values, %s: %s MB/s until the handover.", set.name, run.name, medianAndRange(rates[run.name]))
		}
		if err == nil && run.name == "larder" {
			b.report.valueOfRounds(set.name+" values: time to drop the source's copy, over the time to copy", "", drops, nil, maxDropOverCopy)
			err = b.reportPeakMemory(set, m)
		}
		if m.destroy(); err != nil {
			return fmt.Errorf("%s: %w", run.name, err)
		}
	}
	if larder, other := rates["larder"], rates["kvrocks"]; larder != nil && other != nil {
		b.report.atLeast(set.name+" values: rate until the handover, over Kvrocks's", "", median(larder)/median(other), minRateOverKvrocks)
	}
	return nil
}

// reportPeakMemory reports the highest resident memory that any of the servers has had.
func (b *bench) reportPeakMemory(set *reshardSet, m slotMover) error {
	peak := 0.0
	for _, s := range m.servers() {
		text, err := s.proc("status", "VmHWM")
		var kb float64
		if _, scanErr := fmt.Sscan(text, &kb); err != nil || scanErr != nil {
			return errors.Join(err, scanErr)
		}
		peak = max(peak, kb/1024)
	}
	b.report.value(fmt.Sprintf("%s values, %d nodes: peak resident memory", set.name, len(m.servers())), "MB", peak, 0, 1.25*reshardMemoryMB+100)
	return nil
}

// measureMove migrates the slots once the servers are idle, and then reads a sample of their keys.
func (b *bench) measureMove(m slotMover, set *reshardSet, back bool) (copied, dropped time.Duration, err error) {
	if err := b.awaitAllIdleFor(b.reshardOptions.settle, m.servers()...); err != nil {
		return 0, 0, err
	}
	if copied, dropped, err = m.move(back); err != nil {
		return 0, 0, err
	}
	owner, err := m.owner(back)
	if err != nil {
		return 0, 0, err
	}
	const stride = 101
	return copied, dropped, b.readAll(owner, len(set.moving)/stride, func(i int) []byte { return keyOf(set.moving[i*stride]) }, set.valueSize)
}

// reshardReplicas compares migrations between shards of three replicas with and without clients. Both kinds go in both directions.
func (b *bench) reshardReplicas(set *reshardSet) error {
	m, err := b.startLarderMover(voters, set)
	defer m.destroy()
	if err != nil {
		return err
	}
	var keys [][]byte
	for i := range int(2000 * watchPeriod / time.Second) { // requests per second
		keys = append(keys, watchedKey(i))
	}
	var idle, loaded, p99 []float64
	for i := range 2 * b.rounds {
		if back := i%2 == 1; i%4 == 0 || i%4 == 3 {
			copied, _, err := b.measureMove(m, set, back)
			if err != nil {
				return err
			}
			idle = append(idle, set.rate(copied))
			continue
		}
		copied, latency, err := b.measureLoadedMove(m, keys, i%2 == 1)
		if err != nil {
			return err
		}
		loaded, p99 = append(loaded, set.rate(copied)), append(p99, latency)
	}
	b.report.note("%s values, three replicas: %s MB/s without clients, and %s MB/s beside them.", set.name, medianAndRange(idle), medianAndRange(loaded))
	b.report.atLeast(set.name+" values: rate beside 2000 requests per second, over that without clients", "", median(loaded)/median(idle), minLoadedOverIdle)
	b.report.value(set.name+" values: highest p99 of those requests", "ms", slices.Max(p99), 0, maxLoadedP99Millis)
	return b.reportPeakMemory(set, m)
}

// measureLoadedMove migrates the slots while clients read and write the keys, and returns their p99 in milliseconds too.
func (b *bench) measureLoadedMove(m *larderMover, keys [][]byte, back bool) (copied time.Duration, p99 float64, err error) {
	if err := b.awaitAllIdleFor(b.reshardOptions.settle, m.servers()...); err != nil {
		return 0, 0, err
	}
	watchers, load, stop := m.watch(keys)
	time.Sleep(time.Second) // let the clients connect
	begun := time.Now()
	copied, dropped, err := m.move(back)
	stop()
	took, failed := latencies(load.events(), begun, begun.Add(copied+dropped))
	if failed > 0 {
		err = errors.Join(err, fmt.Errorf("%d requests have failed: %w", failed, load.firstError()))
	}
	for _, w := range watchers {
		if len(w.wrong) > 0 {
			err = errors.Join(err, errors.New(w.wrong[0]))
		}
	}
	return copied, percentile(took, 99), err
}

// fillWithTTLs writes a data set to a server.
func (b *bench) fillWithTTLs(s *server, set *reshardSet) error {
	return b.runPipelined(s, set.keys, func(out []byte, rng *rand.Rand, value []byte, i int) []byte {
		randomize(rng, value)
		return appendCommand(out, []byte("SET"), keyOf(i), value, []byte("EX"), []byte(reshardTTL))
	}, set.valueSize, func(reply []byte) bool { return reply[0] == '+' })
}

// larderMover is a Larder cluster with two shards. The second one starts without slots.
type larderMover struct{ *cluster }

// startLarderMover starts and fills a cluster. The caller destroys the result, even after an error.
func (b *bench) startLarderMover(nodes int, set *reshardSet) (*larderMover, error) {
	c, err := b.startCluster(nodes, nodes, "--cluster-enabled", "yes", "--maxmemory", strconv.Itoa(reshardMemoryMB)+"mb")
	if err != nil {
		return &larderMover{&cluster{}}, err
	}
	m := &larderMover{c}
	leader, err := c.leaderOf(1)
	if err == nil {
		err = b.fillWithTTLs(leader, set)
	}
	if err == nil {
		_, err = c.command([]string{"add-shards", "--addr", "ADDR", "1"})
	}
	if err == nil {
		_, err = c.command(append(slices.Clone(waitCommand), "--settled"), "VOTERS", strconv.Itoa(nodes), "TIMEOUT", clusterTimeout.String())
	}
	return m, err
}

func (m *larderMover) servers() []*server { return m.nodes }

// shardsOfMove returns the source and the target of a move, numbered from 0.
func shardsOfMove(back bool) (from, to int) {
	if back {
		return 1, 0
	}
	return 0, 1
}

func (m *larderMover) owner(back bool) (*server, error) {
	_, to := shardsOfMove(back)
	return m.leaderOf(to + 1)
}

func (m *larderMover) move(back bool) (copied, dropped time.Duration, err error) {
	from, to := shardsOfMove(back)
	begun := time.Now()
	if _, err := m.command(migrateCommand, "FROM", strconv.Itoa(from+1), "TO", strconv.Itoa(to+1), "SLOTS", slotText(reshardSlots)); err != nil {
		return 0, 0, err
	}
	err = m.b.poll(migrationTimeout, reshardPoll, func() (bool, error) {
		running, err := m.migrationStates()
		if err == nil && copied == 0 && (len(running) == 0 || running[0].State == "flipped") {
			copied = time.Since(begun)
		}
		return err == nil && len(running) == 0, err
	})
	return copied, time.Since(begun) - copied, err
}

// migrationStates asks the first node's admin port for the migrations in progress. Unlike status, it starts no process.
func (m *larderMover) migrationStates() (running []struct{ State string }, err error) {
	args := m.nodes[0].args
	url := "http://127.0.0.1:" + args[slices.Index(args, "--admin-port")+1] + "/v1/migrations"
	request, err := http.NewRequestWithContext(m.b.ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", url, response.Status)
	}
	err = json.NewDecoder(response.Body).Decode(&running)
	return running, err
}
