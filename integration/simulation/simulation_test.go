package simulation

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/integration/simulation/internal/replay"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/test/long"
)

// TestMain lets simulated time advance while a server's goroutine waits for a lock, such as that of a log on a stalled disk.
func TestMain(m *testing.M) {
	if !replay.Active() { // that runtime does so for all locks
		lock.Simulate()
	}
	vfs.Default = hostFS{vfs.Default}
	if long.All() || os.Getenv(jobVariable) != "" {
		if err := DelayRaft(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	}
	os.Exit(m.Run())
}

func disableRaftDelays(t *testing.T) {
	raftDelaysOff.Store(true)
	t.Cleanup(func() { raftDelaysOff.Store(false) })
}

// firstSeed returns LARDER_SIMULATION_SEED, or a new seed.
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
		t.Skip("without the build tag lockorder, simulated time stands still while a goroutine waits for a lock")
	}
}

// runSeed simulates a seed in a subtest.
func runSeed(t *testing.T, r *Run, filter string) {
	t.Helper()
	var err error
	r.Features, err = DrawFeatures(r.Seed, filter)
	check(t, err)
	t.Run(fmt.Sprint("seed-", r.Seed), func(t *testing.T) {
		dir := os.Getenv("LARDER_HISTORY_DIR")
		if dir == "" {
			dir = t.ArtifactDir()
		}
		r.Dir, r.FailureDir = t.TempDir(), filepath.Join(dir, filepath.Base(t.Name()))
		r.Execute(t)
	})
}

// TestFixedSeeds simulates a few seeds with many features each.
func TestFixedSeeds(t *testing.T) {
	requireSimulatedLocks(t)
	for seed, features := range []string{
		"histories lease-reads db-limit feeds queues search scripts cold-scripts expiry field-ttls grace power isolate similar-values damage-values forwarding reset-links shared-connections",
		"shards db-directive search collections locks rate-limits restore migrate db-config-outage",
		"move-database spread-database database-ledger forwarding redelivery tracking feeds db-limit restore kill",
		"long-commands histories replica-reads tracking forwarding field-ttls kill",
		"long-commands histories follower-leases lease-reads kill",
		"histories forwarding sync-outage",
		"histories forwarding election-power",
	} {
		runSeed(t, &Run{Seed: uint64(seed), MinDuration: 6 * time.Second, CopyObservation: 2 * time.Second}, "only "+features)
	}
}

func largeSeeds(count int) (seeds []uint64) {
	for seed := uint64(0); len(seeds) < count; seed++ {
		if sizeOf(seed) == seedSizes[len(seedSizes)-1] {
			seeds = append(seeds, seed)
		}
	}
	return seeds
}

func TestShrinkKeepsOnlyTheCause(t *testing.T) {
	for _, first := range largeSeeds(10) {
		all, err := DrawFeatures(first, "migrate power")
		check(t, err)
		// With few features, the first seed no longer provokes the failure.
		fails := func(seed uint64, s FeatureSet) bool {
			return s["migrate"] && s["power"] && (seed != first || len(s) > 5)
		}
		if seed, got := shrink(first, all, fails); got.String() != "shards migrate power" || !fails(seed, got) {
			t.Errorf("seed %d with %v shrinks to seed %d with %v", first, all, seed, got)
		}
	}
}

func TestSeedsDrawEveryPairOfFeatures(t *testing.T) {
	var sets []FeatureSet
	for _, seed := range largeSeeds(10_000) {
		set, err := DrawFeatures(seed, "")
		check(t, err)
		if set.hasConflict() || slices.ContainsFunc(set.list(), func(f feature) bool { return !set.hasAll(f.needs) }) {
			t.Fatalf("seed %d has the invalid features %v", seed, set)
		}
		sets = append(sets, set)
	}
	if uncovered, _ := UncoveredPairs(sets); len(uncovered) > 0 {
		t.Errorf("%d seeds do not draw %q", len(sets), uncovered)
	}
	if uncovered, possible := UncoveredPairs([]FeatureSet{{"kill": true, "feeds": true}}); len(uncovered) != possible-1 {
		t.Errorf("one pair leaves %d of %d uncovered", len(uncovered), possible)
	}
}

func TestSeedsOftenDrawFeaturesUnmasked(t *testing.T) {
	const seeds = 1000
	for _, f := range features {
		if f.maskedBy == nil {
			continue
		}
		count := 0
		for _, seed := range largeSeeds(seeds) {
			set, err := DrawFeatures(seed, "")
			check(t, err)
			if set[f.name] && !set.hasAny(f.maskedBy...) {
				count++
			}
		}
		t.Logf("%d of %d seeds have %s without %v", count, seeds, f.name, f.maskedBy)
		if want := seeds / focusOneIn * (focusOneIn - 1) / focusOneIn; count < want { // an earlier focus may exclude it
			t.Errorf("want at least %d", want)
		}
	}
}

func TestFeatureFilter(t *testing.T) {
	for seed := range uint64(20) {
		all, err := DrawFeatures(seed, "")
		check(t, err)
		delete(all, "kill")
		if got, err := DrawFeatures(seed, "-kill"); err != nil || !maps.Equal(got, all) {
			t.Errorf("-kill draws %v, %v; want %v", got, err, all)
		}
		if got, err := DrawFeatures(seed, "only migrate restore"); err != nil || got.String() != "shards archive restore migrate" {
			t.Errorf("only migrate restore draws %v, %v", got, err)
		}
	}
	for _, filter := range []string{"unknown", "-only", "migrate -shards", "single-node isolate"} {
		if got, err := DrawFeatures(1, filter); err == nil {
			t.Errorf("%q draws %v, want an error", filter, got)
		}
	}
}
