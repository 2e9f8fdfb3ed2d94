package history

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// larderBinary builds the server on first use and returns its path.
var larderBinary = sync.OnceValue(func() string {
	program, err := nodes.Build(buildDir)
	if err != nil {
		panic(err)
	}
	return program
})

// buildDir is the directory in which the server is built.
var buildDir string

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	var err error
	if buildDir, err = os.MkdirTemp("", "larder-history-"); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(buildDir)
	return m.Run()
}

// diskSize is the size of each node's private disk: enough for a run's data, and quick to fill.
const diskSize = 256 << 20

// envUint returns the value of a numeric environment variable, or fallback if it is unset.
func envUint(t *testing.T, name string, fallback uint64) uint64 {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return fallback
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return n
}

// runAndCheck executes a run and reports its errors and violations. If the test has failed and dir is not empty, it saves the
// history and the nodes' logs there.
func runAndCheck(t *testing.T, r *Run, dir string) *History {
	t.Helper()
	r.Log = t.Logf
	h, v, err := r.Execute()
	if err != nil {
		t.Error(r.Cluster.WithLogs(err))
	}
	for i, violation := range v.Violations {
		if i == 20 {
			t.Errorf("… and %d more", len(v.Violations)-i)
			break
		}
		t.Error(truncate(violation))
	}
	counts := h.CountOutcomes()
	t.Logf("seed %d: %d operations on %d keys, %d of them undecided, %d faults: %v\n%v",
		r.Seed, len(h.Ops()), v.Keys, len(v.Undecided), len(h.Events()), counts, v.Tally)
	if len(v.Undecided)*10 > v.Keys {
		t.Errorf("the linearizability check timed out for %d of %d keys", len(v.Undecided), v.Keys)
	}
	for kind := range finalReadOps {
		isOtherQueue := (kind == Queue || kind == Tasks || kind == Jobs) && kind != queueKind(r.Redeliver)
		if counts[kind][OK] == 0 && !isOtherQueue {
			t.Errorf("no operation on a key of kind %s succeeded", kind)
		}
	}
	answered := map[string]bool{}
	for _, o := range h.Ops() {
		prefix, _, _ := strings.Cut(o.Name, "-")
		answered[prefix] = answered[prefix] || o.Outcome == OK
	}
	for _, prefix := range []string{"eval", "evalsha", "fcall"} {
		if !answered[prefix] {
			t.Errorf("no %s succeeded", prefix)
		}
	}
	if !t.Failed() {
		return h
	}
	if dir == "" {
		t.Log("set LARDER_HISTORY_DIR to save failed histories")
		return h
	}
	if err := Save(dir, h, v); err != nil {
		t.Error(err)
	}
	for _, n := range r.Cluster.Nodes {
		output, err := os.ReadFile(n.LogPath)
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, n.Name()+".log"), output, 0o644)
		}
		if err != nil {
			t.Error(err)
		}
	}
	t.Logf("the history is in %s", dir)
	return h
}

// historyDir returns the directory for a failed history under LARDER_HISTORY_DIR, or "" if that is unset.
func historyDir(name string) string {
	dir := os.Getenv("LARDER_HISTORY_DIR")
	if dir == "" {
		return ""
	}
	return filepath.Join(dir, name)
}

// shortRun is the duration of a history in the long tests. make check uses shorter ones.
const shortRun = 30 * time.Second

func TestHistoryOfOneNode(t *testing.T) {
	c := startCluster(t, nodes.Options{Count: 1, DiskSize: diskSize, Seed: 1})
	runAndCheck(t, &Run{Cluster: c, Seed: envUint(t, "LARDER_HISTORY_SEED", 1), Duration: long.Or(shortRun/3, 2*time.Second), Faults: AvailableFaults(c), Clients: 8}, historyDir("one-node"))
}

// independentServers presents unrelated single-node servers to the clients as one System.
type independentServers []*nodes.Cluster

func (i independentServers) NodeCount() int       { return len(i) }
func (i independentServers) NodeIndex(string) int { return -1 }
func (i independentServers) Dial(node int) (Conn, error) {
	conn, err := i[node].Nodes[0].Dial(time.Second)
	if err != nil {
		return nil, err
	}
	return conn, nil
}

// This tests the clients and checkers end to end on real processes: three unrelated servers must not pass as a cluster.
func TestCheckersDetectIndependentServers(t *testing.T) {
	long.Test(t, "runs three more servers to test the checks, as the fakes do")
	var all independentServers
	for range 3 {
		all = append(all, startCluster(t, nodes.Options{Count: 1}))
	}
	_, v := checkSystem(t, all)
	if len(v.Violations) == 0 {
		t.Error("no violation was detected")
	}
}

func TestHistoryOfThreeNodes(t *testing.T) {
	c := startCluster(t, nodes.Options{Count: 3, DiskSize: diskSize, Seed: 1, Damage: long.All()})
	length := long.Or(shortRun, 5*time.Second)
	runAndCheck(t, &Run{Cluster: c, Seed: envUint(t, "LARDER_HISTORY_SEED", 1), Duration: length, Faults: AvailableFaults(c), Clients: 8}, historyDir("three-nodes"))
}

// TestHistoryOfFollowerReads adds the cases that TestHistoryOfThreeNodes lacks. Each node has a client that only reads.
func TestHistoryOfFollowerReads(t *testing.T) {
	long.Test(t, "runs three more histories, with up to six servers")
	for name, o := range map[string]nodes.Options{
		"three-voters-leases": {Count: 3, Directives: []string{"--follower-leases", "yes"}},
		"five-voters":         {Count: 6, Replicas: 5, Directives: []string{"--read-replicas", "1"}},
		"five-voters-leases":  {Count: 6, Replicas: 5, Directives: []string{"--read-replicas", "1", "--follower-leases", "yes"}},
	} {
		t.Run(name, func(t *testing.T) {
			o.DiskSize, o.Seed = diskSize, 1
			c := startCluster(t, o)
			runAndCheck(t, &Run{Cluster: c, Seed: envUint(t, "LARDER_HISTORY_SEED", 1), Duration: shortRun, Faults: AvailableFaults(c), Clients: 8}, historyDir(name))
		})
	}
}

// TestHistoryOfMixedReleases runs in the middle of a rolling upgrade, so that the faults move the leadership between releases.
func TestHistoryOfMixedReleases(t *testing.T) {
	long.Test(t, "builds the last release, and runs three more histories")
	for name, o := range map[string]nodes.Options{
		"one-old":        {OldNodes: 1},
		"two-old":        {OldNodes: 2},
		"one-old-leases": {OldNodes: 1, Directives: []string{"--follower-leases", "yes"}},
	} {
		t.Run(name, func(t *testing.T) {
			o.Count, o.DiskSize, o.Seed = 3, diskSize, 1
			c := startCluster(t, o)
			// 0.14.0 can undo an acknowledged pop with any setting.
			runAndCheck(t, &Run{Cluster: c, Seed: envUint(t, "LARDER_HISTORY_SEED", 1), Duration: shortRun, Faults: AvailableFaults(c), Clients: 8,
				Redeliver: "yes"}, historyDir(name))
		})
	}
}

// TestEveryFault injects each fault once, usually overlapping another, because a short random plan may omit some.
func TestEveryFault(t *testing.T) {
	long.Test(t, "takes a second or more for each fault")
	t.Parallel()
	c := startCluster(t, nodes.Options{Count: 3, DiskSize: diskSize, Seed: 1, Damage: true, Directives: []string{"--disk-direct-reads", "yes"}})
	faults := AvailableFaults(c)
	checkFaultsDocumented(t, c, faults)
	var steps []Step
	at := time.Second
	for i, f := range faults {
		if f.Exclusive {
			at += time.Second
		}
		steps = append(steps, Step{At: at, Duration: time.Second, Fault: f.Name, Nodes: []int{i % 3, (i + 1) % 3, (i + 2) % 3}, Seed: uint64(i)})
		at += 500 * time.Millisecond
		if f.Exclusive {
			at += time.Second
		}
	}
	runAndCheck(t, &Run{Cluster: c, Seed: 1, Duration: at + time.Second, Faults: faults, Steps: steps, Clients: 8}, historyDir(t.Name()))
}

// checkFaultsDocumented checks that the table in integration/README.md lists every fault and, if the cluster supports all faults, no
// others.
func checkFaultsDocumented(t *testing.T, c *nodes.Cluster, faults []Fault) {
	t.Helper()
	text, err := os.ReadFile("../README.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, found := strings.Cut(string(text), "| fault | effect |\n")
	table, _, _ = strings.Cut(table, "\n\n")
	if !found {
		t.Fatal("integration/README.md has no table of faults")
	}
	exists := map[string]bool{}
	for _, f := range faultsWithMoves(c) {
		exists[f.Name] = true
	}
	for _, f := range faults {
		name := strings.TrimSuffix(f.Name, "-leader")
		exists[f.Name], exists[name] = true, true
		if !strings.Contains(table, "`"+name+"`") {
			t.Errorf("integration/README.md does not list the fault %s", name)
		}
	}
	if c.Net == nil || !c.HasPrivateDisks() || !c.CanFailReads() {
		return
	}
	for line := range strings.SplitSeq(table, "\n") {
		for i, name := range strings.Split(strings.Split(line+"||", "|")[1], "`") {
			if i%2 == 1 && !exists[name] {
				t.Errorf("integration/README.md lists the unknown fault %s", name)
			}
		}
	}
}

// longDiskSize leaves a node ample room for replies. With less than 1 GB, even REDELIVER no returns the element of an unanswered pop.
const longDiskSize = 8 * diskSize

// TestLongHistory implements make jepsen. It runs one-minute rounds for LARDER_HISTORY_TIME: half on a single-shard cluster, with and
// without leases, and half on one with moving slots and replicas. Each round adds its number to the seed, so that a failed round can be rerun alone.
func TestLongHistory(t *testing.T) {
	length, err := time.ParseDuration(os.Getenv("LARDER_HISTORY_TIME"))
	if err != nil {
		t.Skip("make jepsen T=30m runs it")
	}
	seed := envUint(t, "LARDER_HISTORY_SEED", uint64(time.Now().Unix()))
	for _, setting := range [][2]string{{"one-shard", "no"}, {"follower-leases", "yes"}} {
		t.Run(setting[0], func(t *testing.T) {
			c := startCluster(t, nodes.Options{Count: 3, DiskSize: longDiskSize, Seed: seed, Damage: true,
				Directives: []string{"--follower-leases", setting[1]}})
			runRounds(t, c, OneShard, AvailableFaults(c), seed, length/4)
		})
	}
	t.Run("moves", func(t *testing.T) {
		c := startShardedCluster(t, nodes.Options{Seed: seed, DiskSize: longDiskSize, Damage: true})
		runRounds(t, c, ClusterMode, faultsWithMoves(c), seed, length/2)
	})
}

// runRounds runs consecutive histories on the cluster until one fails or the duration has passed.
func runRounds(t *testing.T, c *nodes.Cluster, layout Layout, faults []Fault, seed uint64, duration time.Duration) {
	t.Helper()
	end := time.Now().Add(duration)
	for round := uint64(0); time.Now().Before(end) && !t.Failed(); round++ {
		name := fmt.Sprintf("seed-%d", seed+round)
		runAndCheck(t, &Run{Cluster: c, Seed: seed + round, Duration: min(time.Minute, time.Until(end)), Faults: faults, Clients: 10,
			Prefix: name + "-", Layout: layout}, historyDir(filepath.Join(filepath.Base(t.Name()), name)))
	}
}

// Without network namespaces, a plan with a network fault is rejected with the cause. A plan with an unknown fault is rejected
// too.
func TestPlanWithUnavailableFaultIsRejected(t *testing.T) {
	netErr := errors.New("no network here")
	bare := &nodes.Cluster{Nodes: make([]*nodes.Node, 3), NetErr: netErr}
	for _, name := range []string{"isolate", "isolate-leader", "one-way-leader", "bridge", "slow", "lossy", "clients"} {
		plan := []Step{{Fault: "kill"}, {Fault: name}}
		if err := checkPlan(bare, plan, AvailableFaults(bare)); !errors.Is(err, netErr) {
			t.Errorf("%s without a network: %v", name, err)
		}
		r := &Run{Cluster: bare, Faults: AvailableFaults(bare), Steps: plan[1:], Duration: time.Millisecond, Log: t.Logf}
		if err := r.executePlan(New()); !errors.Is(err, netErr) {
			t.Errorf("a run of %s without a network: %v", name, err)
		}
	}
	if err := checkPlan(bare, []Step{{Fault: "kill"}, {Fault: "wipe"}}, AvailableFaults(bare)); err != nil {
		t.Error(err)
	}
	if err := checkPlan(bare, []Step{{Fault: "isolat"}}, AvailableFaults(bare)); !errors.Is(err, errNoSuchFault) {
		t.Errorf("an unknown fault: %v", err)
	}
}

func TestSeedDeterminesPlan(t *testing.T) {
	faults := []Fault{{Name: "a", Weight: 3}, {Name: "b", Weight: 1}, {Name: "alone", Weight: 1, Exclusive: true}}
	const length = 10 * time.Minute
	plan := Plan(7, length, 3, faults)
	if !reflect.DeepEqual(plan, Plan(7, length, 3, faults)) {
		t.Error("the same seed gives two plans")
	}
	if reflect.DeepEqual(plan, Plan(8, length, 3, faults)) {
		t.Error("two seeds give the same plan")
	}
	seen, overlaps := map[string]int{}, 0
	var busy time.Duration
	for i, s := range plan {
		seen[s.Fault]++
		if s.At+s.Duration > length {
			t.Errorf("%v ends after the plan", s)
		}
		if s.At < busy {
			overlaps++
			if s.Fault == "alone" || plan[i-1].Fault == "alone" {
				t.Errorf("%v overlaps another step, and one of them is exclusive", s)
			}
		}
		busy = max(busy, s.At+s.Duration)
	}
	if seen["a"] <= seen["b"] || seen["alone"] == 0 || overlaps == 0 {
		t.Errorf("a badly mixed plan: %v, %d overlaps", seen, overlaps)
	}
}
