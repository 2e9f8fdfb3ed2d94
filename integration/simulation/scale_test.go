//go:build unix

package simulation

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// TestScale bootstraps a cluster in three zones, leaves it idle, adds a node, and kills a zone. It checks the balance, and logs the cost of each step.
// LARDER_SCALE selects other sizes, as nodes/shards:
//
//	LARDER_SCALE="50/250 200/1000" go test -tags lockorder -run '^TestScale$' -v -timeout 0 ./integration/simulation
func TestScale(t *testing.T) {
	requireSimulatedLocks(t)
	sizes := strings.Fields(os.Getenv("LARDER_SCALE"))
	if len(sizes) == 0 {
		long.Test(t, "has 12 nodes and 60 shards")
		sizes = []string{"12/60"}
	}
	for _, size := range sizes {
		var count, shards int
		if _, err := fmt.Sscanf(size, "%d/%d", &count, &shards); err != nil {
			t.Fatalf("LARDER_SCALE: %q: %v", size, err)
		}
		t.Run(size, func(t *testing.T) {
			present := time.Now()
			synctest.Test(t, func(t *testing.T) {
				time.Sleep(time.Until(present))
				s := &scale{t: t, Cluster: newCluster(1, count+1, shards, t.TempDir())}
				defer s.close()
				s.run()
			})
		})
	}
}

const zones = 3

// scale is the cluster that TestScale measures. Its last node joins later.
type scale struct {
	*Cluster
	t *testing.T
}

func (s *scale) run() {
	s.latency.maxSync, s.latency.busyOneIn, s.Net.baseDelay = time.Millisecond, 0, time.Millisecond
	for i, n := range s.Members {
		n.extraArgs = []string{"--cluster-zone", fmt.Sprint("zone", i%zones), "--maxmemory", "1gb"}
	}
	initial, last := s.Members[:len(s.Members)-1], s.Members[len(s.Members)-1]
	s.measure("bootstrap", func() {
		for i, n := range initial {
			if n.Start(); i%8 == 0 {
				time.Sleep(time.Second)
			}
		}
		s.await("all nodes have their share", isSettled(len(initial)))
	})
	s.checkBalance()
	s.measure("idle", func() { time.Sleep(5 * time.Second) })
	s.logSizes(len(initial))
	s.measure("a node joins", func() {
		last.Start()
		s.await("the new node has its share", isSettled(len(s.Members)))
	})
	left := 0
	for i, n := range s.Members {
		if i%zones == 1 {
			n.Kill()
		} else {
			left++
		}
	}
	s.measure("a zone is lost: all shards have leaders", func() {
		s.await("the metadata names only running leaders", func(d *metadata.Cluster) bool {
			return !slices.ContainsFunc(d.Shards, func(sh metadata.Shard) bool { return d.Node(sh.Leader).Zone == "zone1" })
		})
	})
	s.measure("all replicas are replaced", func() { s.await("the other zones have all replicas", isSettled(left)) })
	s.checkBalance()
	if err := s.Err(); err != nil {
		s.t.Error(err)
	}
}

// isSettled returns a predicate on the cluster metadata: the given number of nodes has replicas, and the planner has no
// work left.
func isSettled(up int) func(*metadata.Cluster) bool {
	return func(d *metadata.Cluster) bool {
		holders := map[metadata.NodeID]bool{}
		for _, sh := range d.Shards {
			if !sh.Born || len(sh.Replicas) != d.ReplicationFactor || sh.Leader != sh.Replicas[0] {
				return false
			}
			for _, id := range sh.Replicas {
				holders[id] = true
			}
		}
		planner := plan.Planner{}
		planner.EnsureDefaults()
		if len(holders) != up || len(d.Moves) > 0 {
			return false
		}
		next, err := planner.Plan(*d, nil, 0)
		return err == nil && len(next.Moves) == 0
	}
}

// metadata returns the cluster metadata, or nil if the first node does not respond.
func (s *scale) metadata() *metadata.Cluster {
	d := new(metadata.Cluster)
	if s.Members[0].call(http.MethodGet, "/v1/document", nil, d) != nil {
		return nil
	}
	return d
}

func (s *scale) await(what string, done func(*metadata.Cluster) bool) {
	for deadline := time.Now().Add(10 * time.Minute); ; time.Sleep(250 * time.Millisecond) {
		d := s.metadata()
		if d != nil && done(d) {
			return
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("not true after ten minutes: %s\n%s", what, s.Members[0].output.String())
		}
	}
}

// measure logs the duration of a step in simulated time, its traffic, and the CPU time of all nodes.
func (s *scale) measure(what string, step func()) {
	version := func() uint64 {
		if d := s.metadata(); d != nil {
			return d.Version
		}
		return 0
	}
	first, start, used := version(), time.Now(), cpuTime()
	messages, bytes := s.Net.Traffic()
	step()
	took := time.Since(start)
	laterMessages, laterBytes := s.Net.Traffic()
	nodeSeconds := took.Seconds() * float64(len(s.Members)-1)
	s.t.Logf("%s: %.1f s, %d versions; for each node and second %.0f messages, %.1f kB, %.1f ms of CPU time", what, took.Seconds(), version()-first,
		float64(laterMessages-messages)/nodeSeconds, float64(laterBytes-bytes)/1e3/nodeSeconds, (cpuTime()-used).Seconds()*1e3/nodeSeconds)
}

// cpuTime returns the real CPU time of the process, also inside a synctest bubble.
func cpuTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // it fails only for invalid arguments
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// checkBalance compares the slots that nodes hold and lead with the average. Shards are not split, so a node may be one shard above it.
func (s *scale) checkBalance() {
	d := s.metadata()
	if d == nil {
		s.t.Fatal("the first node does not answer")
	}
	held, led := map[metadata.NodeID]int{}, map[metadata.NodeID]int{}
	for _, sh := range d.Shards {
		led[sh.Leader] += metadata.CountSlots(sh.Slots)
		for _, id := range sh.Replicas {
			held[id] += metadata.CountSlots(sh.Slots)
		}
	}
	oneShard, average := float64(metadata.Slots/len(d.Shards)+1), float64(metadata.Slots)/float64(len(held))
	maxHeld, maxLed := float64(slices.Max(slices.Collect(maps.Values(held)))), float64(slices.Max(slices.Collect(maps.Values(led))))
	s.t.Logf("the fullest of %d nodes holds %.2f and leads %.2f times the average of slots", len(held), maxHeld/average/3, maxLed/average)
	if maxHeld > 1.1*3*average+oneShard || maxLed > 1.1*average+oneShard {
		s.t.Error("the slots are not balanced")
	}
}

// logSizes logs the memory of a node, and the sizes of the messages that grow with the cluster.
func (s *scale) logSizes(count int) {
	text, err := s.metadata().Encode()
	if err != nil {
		s.t.Fatal(err)
	}
	slots, err := s.Members[0].Command("CLUSTER", "SLOTS")
	if err != nil {
		s.t.Fatal(err)
	}
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	s.t.Logf("metadata %d kB, CLUSTER SLOTS %d kB; for each node %d goroutines and %.1f MB of heap", len(text)/1000, wireSize(slots)/1000,
		runtime.NumGoroutine()/count, float64(m.HeapAlloc)/1e6/float64(count))
}

// wireSize returns the size of a reply in RESP2.
func wireSize(r nodes.Reply) int {
	switch r.Kind {
	case '*':
		size := len(fmt.Sprintf("*%d\r\n", len(r.Elements)))
		for _, e := range r.Elements {
			size += wireSize(e)
		}
		return size
	case '$':
		return len(fmt.Sprintf("$%d\r\n%s\r\n", len(r.Text), r.Text))
	}
	return len(r.Text) + 3
}
