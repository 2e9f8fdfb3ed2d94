package simulation

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/integration/history"
)

// watchdogTimeout is how long a run may take in real time. It is many times what a run takes on a busy machine.
const watchdogTimeout = 10 * time.Minute

// Run is the simulation of one seed.
type Run struct {
	Seed            uint64
	Features        FeatureSet
	MinDuration     time.Duration // of the plan, in simulated time
	CopyObservation time.Duration // for which a restored or promoted cluster must keep its data
	Dir             string        // an existing directory for the nodes' data
	FailureDir      string        // where a failed run is saved

	history         *history.History
	source, standby *Cluster            // the clients use the source; standby is nil without that feature
	clusters        map[string]*Cluster // all that were created, by name
	settings        *cacheSettings
	cache           *cache
	feed            *feed   // nil without that feature
	ledger          *ledger // nil without that feature
	workloads       []workload

	mu        sync.Mutex
	exercised FeatureSet
}

// A workload is a group of clients with their checks. A run calls each method on all workloads before the next.
type workload interface {
	// setup prepares the healthy cluster.
	setup() error
	// run uses the cluster until stop is closed, which happens after the recovery from the last fault.
	run(stop <-chan struct{})
	// verify checks the data while no client writes, and remembers it.
	verify() error
	// checkLiveness checks that the workload can make progress, and that its limits hold. It may change data and settings.
	checkLiveness() error
	// verifyCopy checks that a restored or promoted cluster has the data that verify saw.
	verifyCopy(*Cluster) error
}

// Execute runs the simulation in its own synctest bubble, and fails the test on any violation. It returns the features
// that took effect: all of the run's, except for operations that were always rejected and faults that were always skipped.
func (r *Run) Execute(t *testing.T) FeatureSet {
	t.Helper()
	steps := r.plan()
	r.clusters, r.exercised = map[string]*Cluster{}, maps.Clone(r.Features)
	for _, s := range steps {
		delete(r.exercised, s.Fault)
	}
	watchdog := time.AfterFunc(watchdogTimeout, func() { r.abortStuck(steps) })
	defer watchdog.Stop()
	defer func() {
		p := recover()
		if p != nil && r.storeFailed() && strings.Contains(fmt.Sprint(p), "blocked goroutines remain") {
			t.Skip("a store failed while it was opening on a full disk: a process would have exited, but here its goroutines remain")
		}
		if p != nil { // for example a deadlock, for which synctest prints all goroutines
			fmt.Fprintf(os.Stderr, "the simulation panicked\n%s\n", r.describe(steps))
			panic(p)
		}
	}()
	var err error
	present := time.Now()
	synctest.Test(t, func(*testing.T) {
		time.Sleep(time.Until(present))
		r.history = history.New()
		err = r.run(steps)
		for name, c := range r.clusters {
			if c.close(); c.Err() != nil {
				err = errors.Join(err, fmt.Errorf("%s: %w", name, c.Err()))
			}
		}
	})
	verdict := r.history.Check()
	if testing.Verbose() {
		t.Log(r.Features, "\n", r.describeEvents())
	}
	if err == nil && len(verdict.Violations) == 0 {
		return r.exercised
	}
	t.Errorf("seed %d with %v", r.Seed, r.Features)
	if err != nil {
		t.Errorf("%.2000v", err)
	}
	for _, v := range verdict.Violations[:min(5, len(verdict.Violations))] {
		t.Errorf("%.600s", v)
	}
	if err := r.saveFailure(verdict, steps, err); err != nil {
		t.Error(err)
	}
	t.Logf("the plan, the history and the logs are in %s", r.FailureDir)
	return r.exercised
}

// storeFailed reports whether a store has failed permanently. Calls that were waiting for its goroutines then never return.
func (r *Run) storeFailed() bool {
	for _, c := range r.clusters {
		if slices.ContainsFunc(c.Members, func(n *Node) bool { return strings.Contains(n.output.String(), "store failed: the process should end") }) {
			return true
		}
	}
	return false
}

func (r *Run) markExercised(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.exercised[name] = true
}

// run starts the clusters, executes the plan while the clients work, and checks the outcome.
func (r *Run) run(steps []history.Step) error {
	if err := r.start(); err != nil {
		return fmt.Errorf("before the faults: %w", err)
	}
	stop := make(chan struct{})
	var clients sync.WaitGroup
	for _, w := range r.workloads {
		clients.Go(func() { w.run(stop) })
	}
	clients.Go(func() { r.source.watchOutages(stop) })
	r.executePlan(steps)
	err := r.source.awaitRecovery()
	close(stop)
	clients.Wait()
	if err != nil {
		return err
	}

	var restoreAt time.Time
	for _, check := range []func() error{
		r.settings.verify,
		func() error { return r.eachWorkload(workload.verify) },
		func() error { return awaitSameData(r.source.Members) },
		r.promoteStandby,
		func() (err error) { restoreAt, err = r.chooseRestoreTime(); return err },
		r.checkLiveness,
		func() error { return awaitSameData(r.source.Members) },
		func() error { return r.verifyCopies(restoreAt) },
	} {
		if err := check(); err != nil {
			return err
		}
	}
	return nil
}

// start starts the clusters and sets up the workloads.
func (r *Run) start() error {
	r.cache = newCache(r)
	r.settings = newCacheSettings(r)
	r.workloads = []workload{r.cache}
	for _, f := range r.Features.list() {
		if f.workload != nil {
			r.workloads = append(r.workloads, f.workload(r))
		}
	}
	r.source = r.newCluster("source", r.nodeCount(), slices.Concat(r.settings.nodeLimits(), r.archiveDirectives())...)
	r.source.hasNodeLimit = r.settings.hasNodeLimit()
	if r.Features["db-limit"] {
		r.source.slotAlignment = slotsPerBlock
	}
	if err := r.source.start(); err != nil {
		return err
	}
	if err := r.settings.setup(); err != nil {
		return err
	}
	if err := r.eachWorkload(workload.setup); err != nil {
		return err
	}
	return r.startStandby()
}

// checkLiveness runs the liveness checks, the cache's last, because other workloads may have to make room for it.
func (r *Run) checkLiveness() error {
	for _, w := range slices.Backward(r.workloads) {
		if err := w.checkLiveness(); err != nil {
			return err
		}
	}
	return nil
}

func (r *Run) eachWorkload(do func(workload) error) error {
	for _, w := range r.workloads {
		if err := do(w); err != nil {
			return err
		}
	}
	return nil
}

// isSharded reports whether the source may have several shards.
func (r *Run) isSharded() bool { return r.Features.hasAny("shards", "databases") }

func (r *Run) nodeCount() int {
	switch {
	case r.Features["single-node"]:
		return 1
	case r.isSharded():
		return 4
	}
	return 3
}

// newCluster creates a cluster with the run's configuration and further directives.
func (r *Run) newCluster(name string, nodes int, directives ...string) *Cluster {
	shards := 1
	if r.Features["shards"] {
		shards = 2
	}
	c := newCluster(r.Seed, nodes, shards, filepath.Join(r.Dir, name))
	c.reshards = r.Features.hasAny("databases", "reshard", "ledger", "move-near-maxdisk", "move-near-maxmemory")
	if r.Features["lease-reads"] {
		c.useLeaseReads(r.Seed)
	}
	if r.Features["upgrade"] && name == "source" {
		c.startAtPreviousLevel()
	}
	for _, n := range c.Members {
		n.extraArgs = slices.Concat(r.settings.directives(), directives)
	}
	r.clusters[name] = c
	return c
}

// saveFailure writes the diagnostics of a failed run.
func (r *Run) saveFailure(verdict *history.Verdict, steps []history.Step, failure error) error {
	if err := history.Save(r.FailureDir, r.history, verdict); err != nil {
		return err
	}
	text := fmt.Sprintf("%s\n%s\n%v\n", r.describe(steps), r.describeEvents(), failure)
	err := os.WriteFile(filepath.Join(r.FailureDir, "plan.txt"), []byte(text), 0o644)
	for name, c := range r.clusters {
		for _, n := range c.Members {
			err = errors.Join(err, os.WriteFile(filepath.Join(r.FailureDir, name+"-"+n.name()+".log"), []byte(n.output.String()), 0o644))
		}
	}
	return err
}

func (r *Run) describe(steps []history.Step) string {
	lines := []string{fmt.Sprintf("seed %d with %v", r.Seed, r.Features)}
	for _, s := range steps {
		lines = append(lines, s.String())
	}
	return strings.Join(lines, "\n") + "\n"
}

// describeEvents lists what the faults and operations did, with the times of the nodes' logs.
func (r *Run) describeEvents() string {
	var text strings.Builder
	for _, e := range slices.SortedStableFunc(slices.Values(r.history.Events()), func(a, b history.Event) int { return cmp.Compare(a.From, b.From) }) {
		fmt.Fprintf(&text, "%s %7.3fs to %7.3fs %s\n", r.history.Start().Add(e.From).Format("15:04:05.000"), e.From.Seconds(), e.To.Seconds(), e.Description)
	}
	return text.String()
}

// abortStuck exits with the stacks of all goroutines. Simulated time stands still if a goroutine waits for something
// outside the simulation, or for a library's lock whose holder is sleeping.
func (r *Run) abortStuck(steps []history.Step) {
	stacks := make([]byte, 64<<20)
	stacks = stacks[:runtime.Stack(stacks, true)]
	text := fmt.Sprintf("the simulation has taken longer than %v\n%s\n%s\n", watchdogTimeout, r.describe(steps), stacks)
	if os.MkdirAll(r.FailureDir, 0o755) == nil {
		_ = os.WriteFile(filepath.Join(r.FailureDir, "stuck.txt"), []byte(text), 0o644) // it is printed too
	}
	fmt.Fprint(os.Stderr, text)
	os.Exit(3)
}
