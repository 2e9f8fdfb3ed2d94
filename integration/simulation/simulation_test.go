package simulation

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/lock"
)

// TestMain lets simulated time advance while a server's goroutine waits for a lock, such as that of a log on a stalled disk.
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

// runSeed simulates a seed in a subtest. It returns the features that took effect, and reports whether the seed passed.
func runSeed(t *testing.T, r *Run, filter string) (exercised FeatureSet, passed bool) {
	t.Helper()
	var err error
	r.Features, err = DrawFeatures(r.Seed, filter)
	check(t, err)
	passed = t.Run(fmt.Sprint("seed-", r.Seed), func(t *testing.T) {
		dir := os.Getenv("LARDER_HISTORY_DIR")
		if dir == "" {
			dir = t.ArtifactDir()
		}
		r.Dir, r.FailureDir = t.TempDir(), filepath.Join(dir, filepath.Base(t.Name()))
		exercised = r.Execute(t)
	})
	return exercised, passed
}

// TestFixedSeeds simulates three seeds with many features each.
func TestFixedSeeds(t *testing.T) {
	requireSimulatedLocks(t)
	for seed, features := range []string{
		"histories lease-reads db-limit feeds queues search scripts cold-scripts expiry field-ttls grace power isolate damage-values forwarding reset-links",
		"shards db-directive search collections locks rate-limits restore migrate db-config-outage",
		"move-database spread-database database-ledger forwarding tracking feeds db-limit restore kill",
	} {
		runSeed(t, &Run{Seed: uint64(seed), MinDuration: 6 * time.Second, CopyObservation: 2 * time.Second}, "only "+features)
	}
}

// TestRandomSeeds simulates new seeds for a minute.
func TestRandomSeeds(t *testing.T) {
	long.Test(t, "simulates seeds for a minute")
	simulateSeeds(t, time.Minute)
}

// TestSimulate is one process of make simulate.
func TestSimulate(t *testing.T) {
	if os.Getenv("LARDER_SIMULATION_TIME") == "" {
		t.Skip("make simulate T=8h runs it")
	}
	duration, err := time.ParseDuration(os.Getenv("LARDER_SIMULATION_TIME"))
	check(t, err)
	simulateSeeds(t, duration)
}

// maxFailedSeeds is the number of failures after which a process of make simulate stops.
const maxFailedSeeds = 20

// unguidedSeeds is the number of seeds after which a process of make simulate forces pairs that are not covered yet.
const unguidedSeeds = 20

// simulateSeeds simulates consecutive seeds, or the same one with LARDER_SIMULATION_REPEAT, and at least one.
func simulateSeeds(t *testing.T, duration time.Duration) {
	requireSimulatedLocks(t)
	seed, userFilter, start := firstSeed(t), os.Getenv("LARDER_SIMULATION_FEATURES"), time.Now()
	repeat := os.Getenv("LARDER_SIMULATION_REPEAT") != ""
	guided := userFilter == "" && !repeat && os.Getenv("LARDER_SIMULATION_COVERAGE") != ""
	fmt.Printf("SEED=%d\n", seed)
	var count, failed int
	for count == 0 || time.Since(start) < duration && failed < maxFailedSeeds {
		filter := userFilter
		if guided && count >= unguidedSeeds {
			uncovered, _ := UncoveredPairs(readCoverage(t))
			if guided = len(uncovered) > 0; guided {
				filter = pick(newRand(seed, "pair"), uncovered...)
			}
		}
		exercised, passed := runSeed(t, &Run{Seed: seed, MinDuration: 15 * time.Second, CopyObservation: time.Minute}, filter)
		if count++; passed {
			check(t, recordCoverage(exercised))
		} else {
			failed++
			fmt.Printf("a seed failed after %v: LARDER_SIMULATION_FEATURES=%q make simulate T=1m SEED=%d\n", time.Since(start).Round(time.Second), filter, seed)
		}
		if !repeat {
			seed++
		}
	}
	fmt.Printf("%d seeds in %v, %d failed\n", count, time.Since(start).Round(time.Second), failed)
}

// recordCoverage appends a line to the file that the processes of make simulate share.
func recordCoverage(exercised FeatureSet) error {
	path := os.Getenv("LARDER_SIMULATION_COVERAGE")
	if path == "" {
		return nil
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(f, exercised)
	return errors.Join(err, f.Close())
}

// readCoverage returns the features of the seeds that have passed in any process of make simulate.
func readCoverage(t *testing.T) (sets []FeatureSet) {
	t.Helper()
	text, err := os.ReadFile(os.Getenv("LARDER_SIMULATION_COVERAGE"))
	check(t, err)
	for line := range strings.Lines(string(text)) {
		set := FeatureSet{}
		for _, name := range strings.Fields(line) {
			set[name] = true
		}
		sets = append(sets, set)
	}
	return sets
}

// TestPrintCoverage is the last step of make simulate. It prints the pairs of features that no passing seed has covered.
func TestPrintCoverage(t *testing.T) {
	if os.Getenv("LARDER_SIMULATION_COVERAGE") == "" {
		t.Skip("make simulate runs it")
	}
	sets := readCoverage(t)
	uncovered, possible := UncoveredPairs(sets)
	fmt.Printf("%d seeds have covered %d of %d pairs of features\n", len(sets), possible-len(uncovered), possible)
	const maxPrinted = 50
	for _, pair := range uncovered[:min(len(uncovered), maxPrinted)] {
		fmt.Println("not covered:", pair)
	}
	if len(uncovered) > maxPrinted {
		fmt.Printf("and %d more\n", len(uncovered)-maxPrinted)
	}
}

func TestSeedsDrawEveryPairOfFeatures(t *testing.T) {
	var sets []FeatureSet
	for seed := range uint64(5000) {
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
		for seed := range uint64(seeds) {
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
