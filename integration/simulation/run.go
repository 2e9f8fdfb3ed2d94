package simulation

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/integration/simulation/internal/replay"
)

// Run is the simulation of one seed.
type Run struct {
	Seed            uint64
	Features        FeatureSet
	MinDuration     time.Duration // of the plan, in simulated time
	CopyObservation time.Duration // for which a restored or promoted cluster must keep its data
	Dir             string        // an existing directory for the nodes' data
	FailureDir      string        // where a failed run is saved
	StreamsLogs     bool          // the plan and the logs always go to FailureDir, at once, so that a panic leaves them too

	history         *history.History
	source, standby *Cluster            // the clients use the source; standby is nil without that feature
	clusters        map[string]*Cluster // all that were created, by name
	settings        *cacheSettings
	cache           *cache
	feed            *feed   // nil without that feature
	ledger          *ledger // nil without that feature
	workloads       []workload
	sharedTally     history.Tally               // of the shared connections
	soleFailure     atomic.Pointer[soleFailure] // nil unless only one node or link fails now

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
	err := r.runInBubble(t, steps)
	verdict := r.history.Check()
	if testing.Verbose() {
		t.Log(r.Features, "\n", r.describeEvents(), verdict.Tally, r.sharedTally)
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
	if !r.StreamsLogs {
		t.Logf("the plan, the history and the logs are in %s", r.FailureDir)
	}
	return r.exercised
}

// runInBubble calls run in simulated time, and stops all clusters.
func (r *Run) runInBubble(t *testing.T, steps []history.Step) (err error) {
	if r.StreamsLogs {
		if err := r.savePlan(steps, ""); err != nil {
			t.Fatal(err)
		}
		defer func() { err = errors.Join(err, r.savePlan(steps, r.describeEvents())) }()
	}
	w := &watchdog{plan: r.describe(steps)}
	defer w.ended.Store(true)
	w.watchRealTime(0)
	defer func() {
		// If a store fails while it opens on a full disk, a process exits. Here its goroutines remain.
		if p := recover(); p != nil && !(r.storeFailed() && strings.Contains(fmt.Sprint(p), "blocked goroutines remain")) {
			fmt.Fprintf(os.Stderr, "the simulation panicked: %v\n%v\n%s\n", p, err, w.plan)
			panic(p) // synctest prints all goroutines
		}
	}()
	present := time.Now()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(present))
		go w.watchSimulatedTime(t.Context().Done())
		mountFileServer(r.backupLocation(), r.Seed)
		defer mounted.Store(nil)
		r.history = history.New()
		err = r.run(steps)
		for _, name := range slices.Sorted(maps.Keys(r.clusters)) {
			c := r.clusters[name]
			if c.close(); c.Err() != nil {
				err = errors.Join(fmt.Errorf("%s: %w", name, c.Err()), err)
			}
		}
		time.Sleep(time.Second) // the servers abandon their operations on the backup location
	})
	return err
}

// hash returns hashes of the schedule, the logs, the amount of traffic and the clients' history of a run that has ended.
func (r *Run) hash() string {
	logs, traffic, operations := fnv.New32a(), fnv.New32a(), fnv.New32a()
	fmt.Fprint(logs, r.describeEvents(), r.history.Anomalies())
	for _, name := range slices.Sorted(maps.Keys(r.clusters)) {
		messages, bytes := r.clusters[name].Net.Traffic()
		fmt.Fprint(traffic, messages, bytes)
		for _, n := range r.clusters[name].Members {
			fmt.Fprint(logs, n.output.String())
		}
	}
	_ = json.NewEncoder(operations).Encode(r.history.Ops()) // it never fails
	return fmt.Sprintf("schedule:%08x,logs:%08x,traffic:%08x,history:%08x", uint32(replay.ScheduleHash()), logs.Sum32(), traffic.Sum32(), operations.Sum32())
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
	stopWatching := func() {}
	if r.Features.hasAny("histories", "shared-connections") {
		stopWatching = r.history.Watch(r.source)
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
	stopWatching()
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
		r.checkBlackout,
		func() error { return r.verifyCopies(restoreAt) },
		r.checkBranches,
		r.checkNoDamage,
	} {
		if err := check(); err != nil || r.source.runHasFailed() {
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
	if err := r.startSource(); err != nil {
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
	case r.Features.hasAny(recoveryFeatures...):
		return recoveryNodes
	case r.isSharded(), r.Features.hasAny("read-replica", "no-replica"):
		return r.voterCount() + 1
	}
	return r.voterCount()
}

func (r *Run) voterCount() int {
	if r.Features["five-voters"] {
		return 5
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
	c.reshards = r.Features.hasAny("databases", "reshard", "ledger", "move-near-maxdisk", "move-near-maxmemory", "auto-balance")
	c.smallMigrations = r.Features.hasAny(shortLivedFeatures...)
	c.longCommands = r.Features["long-commands"]
	if r.Features["deferred-lookups"] {
		c.lookupSeed = r.Seed + 1
	}
	c.hostNames = r.Features["host-names"]
	directives = slices.Concat(r.configureReads(c), directives)
	if r.Features.hasAny("auto-balance", "auto-balance-databases") {
		directives = append(directives, "--auto-balance-after", "1")
	}
	if r.Features["upgrade"] && name == "source" {
		c.startAtPreviousLevel()
	}
	for _, n := range c.Members {
		n.extraArgs = slices.Concat(r.settings.directives(), directives)
		if r.StreamsLogs {
			n.output.file, _ = os.Create(r.logPath(name, n)) // the process ends with the run
		}
	}
	c.runHasFailed = func() bool { return c.Err() != nil || len(r.history.Anomalies()) > 0 }
	r.clusters[name] = c
	return c
}

// saveFailure writes the diagnostics of a failed run.
func (r *Run) saveFailure(verdict *history.Verdict, steps []history.Step, failure error) error {
	if err := history.Save(r.FailureDir, r.history, verdict); err != nil {
		return err
	}
	err := r.savePlan(steps, fmt.Sprintln(r.describeEvents(), failure))
	if r.StreamsLogs {
		return err
	}
	for name, c := range r.clusters {
		for _, n := range c.Members {
			err = errors.Join(err, os.WriteFile(r.logPath(name, n), []byte(n.output.String()), 0o644))
		}
	}
	return err
}

func (r *Run) savePlan(steps []history.Step, outcome string) error {
	return os.WriteFile(filepath.Join(r.FailureDir, "plan.txt"), []byte(r.describe(steps)+"\n"+outcome), 0o644)
}

func (r *Run) logPath(cluster string, n *Node) string {
	return filepath.Join(r.FailureDir, cluster+"-"+n.name()+".log")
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
