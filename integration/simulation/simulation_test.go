package simulation

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/lock"
)

// TestMain has simulated time go on while a server's goroutine waits for a lock, such as that of a log whose disk does not answer.
func TestMain(m *testing.M) {
	lock.Simulate()
	if long.All() || os.Getenv("LARDER_SIMULATION_TIME") != "" {
		if err := DelayRaft(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	}
	os.Exit(m.Run())
}

const planLength = 20 * time.Second // simulated

// ordinary are the faults of make test. The others, and clusters with several shards, are for make simulate and make test-all.
const ordinary = "kill power failed-sync full-disk restart save-kill clock stall-disk hand-over rolling isolate one-way bridge slow clients " +
	"kill-leader power-leader stall-disk-leader isolate-leader one-way-leader suspend-leader"

// newRun is the history of a seed. With wide set all faults may come, and one cluster in three has several shards, and moves. One in four
// takes backups, and four in seven have a search index. Two seeds in five use lease reads.
func newRun(seed uint64, wide bool) *Run {
	r := &Run{Seed: seed, Length: planLength, Count: 3, Shards: 1, Faults: strings.Fields(ordinary), LeaseReads: seed%5 < 2}
	if wide {
		r.Faults = strings.Fields(os.Getenv("LARDER_SIMULATION_FAULTS"))
		r.Documents, r.Indexed = true, seed%7 < 4 // a shard with an index defers no entries at startup
	}
	if wide && seed%3 == 0 {
		r.Count, r.Shards = 4, 2
	}
	if wide && seed%4 == 0 {
		r.Backups = []time.Duration{8 * time.Second, time.Hour}[seed/4%2] // backups meet faults, or the log has all of them
	}
	return r
}

// firstSeed is LARDER_SIMULATION_SEED, or a new one.
func firstSeed(t *testing.T) uint64 {
	t.Helper()
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("LARDER_SIMULATION_SEED"), strconv.FormatInt(time.Now().UnixMilli(), 10)), 10, 64)
	if err != nil {
		t.Fatalf("LARDER_SIMULATION_SEED: %v", err)
	}
	return seed
}

func requireSimulatedLocks(t *testing.T) {
	t.Helper()
	if !lock.Checked {
		t.Skip("simulated time stands still while a lock is waited for, but with the build tag lockorder")
	}
}

// one runs the history of a seed, and returns whether all was well.
func one(t *testing.T, seed uint64, wide bool) (well bool) {
	t.Helper()
	name := fmt.Sprintf("seed-%d", seed)
	return t.Run(name, func(t *testing.T) {
		keep := os.Getenv("LARDER_HISTORY_DIR")
		if keep == "" {
			keep = t.ArtifactDir()
		}
		r := newRun(seed, wide)
		r.Folder, r.Keep = t.TempDir(), filepath.Join(keep, name)
		r.Do(t)
	})
}

// TestSimulatedHistories runs histories with new seeds for a minute, or with two fixed seeds in make test. LARDER_SIMULATION_SEED repeats
// the plan of one that failed.
func TestSimulatedHistories(t *testing.T) {
	requireSimulatedLocks(t)
	if !long.All() && os.Getenv("LARDER_SIMULATION_SEED") == "" {
		one(t, 1, false) // with lease reads
		one(t, 2, false)
		return
	}
	seed, end := firstSeed(t), time.Now().Add(long.Or(time.Minute, 20*time.Second))
	t.Logf("LARDER_SIMULATION_SEED=%d", seed)
	for one(t, seed, long.All()) && time.Now().Before(end) {
		seed++
	}
}

// mostFailures is after how many histories that went wrong make simulate ends.
const mostFailures = 20

// TestSimulate is make simulate: histories until LARDER_SIMULATION_TIME is over, one for each processor at a time.
func TestSimulate(t *testing.T) {
	length, err := time.ParseDuration(os.Getenv("LARDER_SIMULATION_TIME"))
	if err != nil {
		t.Skip("make simulate T=8h runs it")
	}
	requireSimulatedLocks(t)
	first, began := firstSeed(t), time.Now()
	fmt.Printf("SEED=%d\n", first)
	var begun, done, wrong atomic.Uint64
	var workers sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for time.Since(began) < length && wrong.Load() < mostFailures {
				seed := first + begun.Add(1) - 1
				if !one(t, seed, true) {
					wrong.Add(1)
					fmt.Printf("seed %d went wrong: %s\n", seed, filepath.Join(os.Getenv("LARDER_HISTORY_DIR"), fmt.Sprintf("seed-%d", seed)))
				}
				if n := done.Add(1); n%1000 == 0 {
					fmt.Printf("%d histories in %v, %d went wrong\n", n, time.Since(began).Round(time.Second), wrong.Load())
				}
			}
		})
	}
	workers.Wait()
	fmt.Printf("%d histories in %v, %d went wrong\n", done.Load(), time.Since(began).Round(time.Second), wrong.Load())
}
