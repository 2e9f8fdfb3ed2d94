package simulation

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/simulation/internal/mutation"
	"github.com/larder-db/larder/integration/simulation/internal/replay"
	"github.com/larder-db/larder/internal/test/long"
)

// scripts/simulate.sh sets these flags.
var (
	swarmTime      = flag.Duration("swarm.time", 0, "start seeds for this long")
	swarmSeeds     = flag.Int("swarm.seeds", 0, "run so many seeds, however long they take")
	swarmJobs      = flag.Int("swarm.jobs", runtime.GOMAXPROCS(0), "run so many seeds at a time")
	swarmFeatures  = flag.String("swarm.features", os.Getenv("LARDER_SIMULATION_FEATURES"), "the filter of DrawFeatures")
	swarmShrink    = flag.Duration("swarm.shrink", 2*time.Minute, "the CPU time for shrinking each failure")
	swarmTrace     = flag.Bool("swarm.trace", false, "run every seed twice, and record the schedules")
	swarmMutations = flag.String("swarm.mutations", "", "find each of these mutations")
)

const (
	// One seed in repeatOneIn runs twice. Another also runs on the ordinary runtime, whose goroutines are truly parallel.
	repeatOneIn = 20
	// maxSavedFailures limits the failures that are shrunk and keep their diagnostics.
	maxSavedFailures = 20
	// mutationBudget is the CPU time within which a mutation must be found.
	mutationBudget = 2 * time.Minute
)

// TestSimulate is make simulate.
func TestSimulate(t *testing.T) {
	switch {
	case *swarmMutations != "" && *swarmSeeds == 0:
		newSwarm(t).findMutations(strings.Fields(*swarmMutations))
	case *swarmTime > 0 || *swarmSeeds > 0:
		newSwarm(t).run(*swarmTime, *swarmJobs)
	default:
		t.Skip("make simulate runs it")
	}
}

func TestRandomSeeds(t *testing.T) {
	long.Test(t, "simulates seeds for a minute")
	newSwarm(t).run(time.Minute, 1)
}

func TestMutationsNamePossibleFeatures(t *testing.T) {
	for _, m := range mutation.All {
		if set, err := DrawFeatures(0, "only "+m.Features); err != nil || len(set) == 0 {
			t.Errorf("%s: got the features %q and the error %v", m.Name, set, err)
		}
	}
}

// swarm runs consecutive seeds.
type swarm struct {
	t         *testing.T
	ctx       context.Context // ends at an interrupt
	firstSeed uint64
	dir       string // for diagnostics

	mu       sync.Mutex
	started  int
	cpu      time.Duration
	passed   []FeatureSet // the features that took effect
	failures []string     // the commands that replay them
}

func newSwarm(t *testing.T) *swarm {
	requireSimulatedLocks(t)
	_, err := DrawFeatures(0, *swarmFeatures)
	check(t, err)
	ctx, stop := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM)
	t.Cleanup(stop)
	s := &swarm{t: t, ctx: ctx, firstSeed: firstSeed(t), dir: cmp.Or(os.Getenv("LARDER_HISTORY_DIR"), t.ArtifactDir())}
	fmt.Printf("SEED=%d\n", s.firstSeed)
	return s
}

// nextJob returns the next seed's job, and its number from 1.
func (s *swarm) nextJob() (job, int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	seed := s.firstSeed + uint64(s.started)
	s.started++
	return newJob(seed, *swarmMutations), s.started
}

// newJob returns the job of a seed. With a mutation and without a filter, it has only the features that the mutation names.
func newJob(seed uint64, mutationName string) job {
	filter := *swarmFeatures
	if filter == "" && mutationName != "" {
		filter = "only " + mutation.Features(mutationName)
	}
	set, _ := DrawFeatures(seed, filter) // newSwarm and TestMutationsNamePossibleFeatures check the filters
	return job{Seed: seed, Features: set.String(), Ordinary: !replay.Available, Trace: *swarmTrace, Mutation: mutationName}
}

func (s *swarm) execute(j job) result {
	r := j.run(s.ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cpu += r.cpu
	if testing.Verbose() {
		fmt.Printf("%.1f CPU seconds for seed %d with %s\n", r.cpu.Seconds(), j.Seed, j.Features)
	}
	return r
}

func (s *swarm) run(duration time.Duration, jobs int) {
	start := time.Now()
	var workers sync.WaitGroup
	for range max(jobs, 1) {
		workers.Go(func() {
			for s.ctx.Err() == nil {
				j, number := s.nextJob()
				if number > max(*swarmSeeds, 1) && (*swarmSeeds > 0 || time.Since(start) > duration) {
					return
				}
				s.checkSeed(j)
			}
		})
	}
	workers.Wait()
	if *swarmSeeds == 0 {
		uncovered, possible := UncoveredPairs(s.passed)
		fmt.Printf("%d of %d pairs of features are covered\n", possible-len(uncovered), possible)
		for _, pair := range uncovered[:min(len(uncovered), 10)] {
			fmt.Println("not covered:", pair)
		}
	}
	fmt.Printf("%d seeds in %v and %.0f CPU seconds, %d failed\n", len(s.passed)+len(s.failures), time.Since(start).Round(time.Second), s.cpu.Seconds(), len(s.failures))
	for _, command := range s.failures {
		fmt.Println(command)
	}
}

// checkSeed runs a seed, and records its outcome.
func (s *swarm) checkSeed(j job) {
	r := s.execute(j)
	defer r.discard()
	if s.ctx.Err() != nil {
		return
	}
	if !j.Ordinary {
		fmt.Printf("replay: %d %s\n", j.Seed, r.Hash)
	}
	if r.failure != "" {
		s.fail(j, r, true)
		return
	}
	if *swarmSeeds == 1 {
		fmt.Println("the plan and the logs are in", s.save(j.Seed, "", r))
	}
	if turn := j.Seed % repeatOneIn; !j.Ordinary && (j.Trace || turn <= 1 && *swarmSeeds != 1) {
		j.Ordinary = turn == 1 && !j.Trace
		again := s.execute(j)
		defer again.discard()
		if !j.Ordinary && again.Hash != r.Hash && s.ctx.Err() == nil {
			again.failure = fmt.Sprintf("the seed does not replay: its second hash is %s. Add TRACE=1, and compare with the first run in %s\n%s",
				again.Hash, s.save(j.Seed, "-first", r), again.failure)
		}
		if again.failure != "" {
			s.fail(j, again, false)
			return
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.passed = append(s.passed, r.Exercised)
}

// fail reports a failed seed.
func (s *swarm) fail(j job, r result, shrinks bool) {
	s.t.Fail()
	s.mu.Lock()
	index := len(s.failures)
	s.failures = append(s.failures, j.command())
	s.mu.Unlock()
	fmt.Printf("seed %d FAILED: %s\n%.2500s\n", j.Seed, j.command(), r.failure)
	if index >= maxSavedFailures {
		return
	}
	fmt.Println("the plan, the history and the logs are in", s.save(j.Seed, "", r))
	if shrinks {
		smallest := s.shrink(j)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.failures[index] = smallest.command()
	}
}

// shrink returns the smallest failing job that it finds in its CPU time. That job may fail in another way.
func (s *swarm) shrink(j job) job {
	set, _ := DrawFeatures(j.Seed, "only "+j.Features) // they have been drawn before
	original, budget, report := j.Seed, *swarmShrink, ""
	seed, set := shrink(j.Seed, set, func(seed uint64, set FeatureSet) bool {
		if budget <= 0 || s.ctx.Err() != nil {
			return false
		}
		j.Seed, j.Features = seed, set.String()
		r := s.execute(j)
		defer r.discard()
		if budget -= r.cpu; r.failure != "" {
			report = fmt.Sprintf("seed %d shrinks to %s: %s\n%.1000s\n", original, s.save(original, "-shrunk", r), j.command(), r.failure)
		}
		return r.failure != ""
	})
	fmt.Print(report)
	j.Seed, j.Features = seed, set.String()
	return j
}

// save keeps the diagnostics of a run, and returns their directory.
func (s *swarm) save(seed uint64, suffix string, r result) string {
	dir := filepath.Join(s.dir, fmt.Sprint("seed-", seed, suffix))
	if err := r.save(dir); err != nil {
		s.t.Error(err)
	}
	return dir
}

// findMutations prints how long the swarm takes to find each mutation, and fails if that exceeds mutationBudget.
func (s *swarm) findMutations(names []string) {
	found := 0
	for _, name := range names {
		j, seeds, cpu := s.findMutation(name)
		if s.ctx.Err() != nil {
			return
		}
		verdict := "MISSED"
		if j != nil && cpu <= mutationBudget {
			verdict, found = j.command(), found+1
		}
		fmt.Printf("%-30s %3d seeds %5.1f CPU seconds  %s\n", name, seeds, cpu.Seconds(), verdict)
	}
	fmt.Printf("%d of %d mutations found within %v of CPU time each\n", found, len(names), mutationBudget)
	if found < len(names) {
		s.t.Fail()
	}
}

// findMutation returns the first job that fails with a mutation and passes without it, or nil. It gives up at a seed that also
// fails without the mutation.
func (s *swarm) findMutation(name string) (_ *job, seeds int, cpu time.Duration) {
	for cpu < mutationBudget && s.ctx.Err() == nil {
		j := newJob(s.firstSeed+uint64(seeds), name)
		r := s.execute(j)
		if seeds, cpu = seeds+1, cpu+r.cpu; r.failure != "" {
			s.save(j.Seed, "-"+name, r)
		}
		r.discard()
		if r.failure == "" {
			continue
		}
		if !s.passesUnmutated(j) {
			break
		}
		return &j, seeds, cpu
	}
	return nil, seeds, cpu
}

func (s *swarm) passesUnmutated(j job) bool {
	j.Mutation = ""
	r := s.execute(j)
	defer r.discard()
	if r.failure != "" {
		s.fail(j, r, false)
	}
	return r.failure == ""
}
