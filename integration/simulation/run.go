package simulation

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/integration/history"
)

// Run is one history.
type Run struct {
	Seed       uint64
	Length     time.Duration // of the plan, simulated
	Count      int           // nodes
	Shards     int           // with more than one, slots and replicas move
	Faults     []string      // names of those that may come; nil: all
	Backups    time.Duration // between two backups, beside which the logs are archived; 0: there are none
	LeaseReads bool          // the servers use lease reads, and their lease clocks drift within the margin
	Documents  bool          // a client uses cold documents, which damage can hit
	Indexed    bool          // the documents have a search index
	Folder     string        // for the nodes' data; it is there
	Keep       string        // where what went wrong is kept; "": nowhere
}

const (
	// Clients and their pauses: enough operations for faults to meet some of each kind, and few enough to be checked soon.
	clients     = 6
	clientPause = 15 * time.Millisecond
	// patience is how long a client waits for a reply: longer than a failover, shorter than most faults.
	patience = 3 * time.Second
	// healPatience is how long a healed cluster may take until clients are served again.
	healPatience = time.Minute
	// served is how many operations must be answered after all is healed.
	served = 100
	// calm is how long clients go on after that: what waits is judged then.
	calm = 1500 * time.Millisecond

	// Standstill is how long a history may take in real time: many times what it takes on a busy machine.
	Standstill = 10 * time.Minute
)

// Result is what came of a run.
type Result struct {
	History *history.History
	Verdict *history.Verdict
	Err     error // wrong beside the history: a cluster that does not come back, a server that ended, replicas that differ
}

// Do runs the history in a bubble of its own, checks it, and fails the test on all that is wrong.
func (r *Run) Do(t *testing.T) *Result {
	t.Helper()
	steps := r.plan()
	var c *Cluster
	out := new(Result)
	watchdog := time.AfterFunc(Standstill, func() { r.stuck(steps) })
	defer watchdog.Stop()
	defer func() {
		p := recover()
		if p != nil && c != nil && c.storeFailed() && strings.Contains(fmt.Sprint(p), "blocked goroutines remain") {
			t.Skip("a store has failed on a full disk while it opened. Its process would have ended; here its goroutines remain")
		}
		if p != nil { // such as goroutines that wait for good: the bubble shows them
			fmt.Fprintf(os.Stderr, "a simulation panics\n%s\n", r.describe(steps))
			panic(p)
		}
	}()
	present := time.Now()
	synctest.Test(t, func(*testing.T) {
		time.Sleep(time.Until(present)) // a bubble begins in the year 2000, and servers count from when this program began
		c = newCluster(r.Seed, r.Count, r.Shards, r.Folder)
		defer c.close()
		if r.LeaseReads {
			c.useLeaseReads(r.Seed)
		}
		out.History, out.Err = r.run(c, steps)
		out.Err = errors.Join(out.Err, c.Err())
	})
	out.Verdict = out.History.Check()
	if testing.Verbose() {
		for _, e := range out.History.Events() {
			t.Logf("%7.3fs to %7.3fs %s", e.From.Seconds(), e.To.Seconds(), e.Description)
		}
	}
	if out.Err == nil && len(out.Verdict.Violations) == 0 {
		return out
	}
	t.Errorf("seed %d: %v", r.Seed, out.Err)
	for _, v := range out.Verdict.Violations[:min(20, len(out.Verdict.Violations))] {
		t.Error(v[:min(len(v), 600)])
	}
	if r.Keep != "" {
		if err := r.keep(out, steps, c); err != nil {
			t.Error(err)
		}
		t.Logf("the seed, the plan and the history are in %s", r.Keep)
	}
	return out
}

// storeFailed returns whether a store has failed for good. Calls that waited for its goroutines are left behind then, since the process is to end.
func (c *Cluster) storeFailed() bool {
	return slices.ContainsFunc(c.Members, func(n *Node) bool { return strings.Contains(n.output.String(), "store failed: the process should end") })
}

// run founds the cluster, carries out the plan while clients work, heals all, and reads what is there.
func (r *Run) run(c *Cluster, steps []history.Step) (*history.History, error) {
	h := history.New()
	for _, n := range c.Members {
		if r.Backups > 0 {
			n.extraArgs = r.backupArguments()
		}
		n.Start()
	}
	if err := c.AwaitHealthy(); err != nil {
		return h, err
	}
	w := &history.Workload{System: c, Clients: clients, Readers: r.Count, Seed: r.Seed, Timeout: patience, Pause: clientPause,
		Documents: r.Documents, Indexed: r.Indexed}
	if err := w.Setup(healPatience); err != nil {
		return h, err
	}
	h = history.New()
	w.History = h
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		w.Run(stop)
		close(stopped)
	}()
	c.carryOut(h, steps, r.Length)
	err := r.recover(c, w)
	close(stop)
	<-stopped
	if err == nil {
		err = w.ReadAll(healPatience)
	}
	if err == nil {
		err = awaitSameData(c.Members)
	}
	if err == nil {
		err = w.AwaitIndexes(c.replicas(), healPatience)
	}
	if err == nil && r.Backups > 0 {
		err = r.checkBackups(c)
	}
	return h, err
}

// recover waits until the healed cluster is whole and serves.
func (r *Run) recover(c *Cluster, w *history.Workload) error {
	if c.shards > 1 {
		if err := eventually("what was paused cannot go on", c.resumeAll); err != nil {
			return err
		}
	}
	if err := c.AwaitHealthy(); err != nil {
		return err
	}
	if c.damaged != nil {
		if err := c.awaitIntact(recoveryTimeout); err != nil {
			return err
		}
	}
	enough := w.Acknowledged() + served
	for deadline := time.Now().Add(healPatience); w.Acknowledged() < enough; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			return fmt.Errorf("the healed cluster does not serve: %d of %d operations were answered in %v", w.Acknowledged()-enough+served, served, healPatience)
		}
	}
	time.Sleep(calm)
	return nil
}

// active is a fault that is under way.
type active struct {
	ends  time.Duration
	event history.Event
	undo  func()
	order chan error // what came of it; nil: it is none
}

// carryOut does what the plan says, one thing after the other, and undoes all of it.
func (c *Cluster) carryOut(h *history.History, steps []history.Step, length time.Duration) {
	byName := map[string]fault{}
	for _, f := range faults(c.shards) {
		byName[f.Name] = f
	}
	var under []active
	end := func(upTo time.Duration) {
		slices.SortStableFunc(under, func(a, b active) int { return int(a.ends - b.ends) })
		for len(under) > 0 && under[0].ends <= upTo {
			a := under[0]
			under = under[1:]
			time.Sleep(a.ends - h.Now())
			if a.order == nil {
				a.undo()
			} else if err := <-a.order; err != nil {
				a.event.Description += ": " + err.Error()
			}
			a.event.To = h.Now()
			h.AddEvent(a.event)
		}
	}
	for _, s := range steps {
		end(s.At)
		time.Sleep(s.At - h.Now())
		a, f := active{ends: s.At + s.Duration, event: history.Event{From: h.Now(), Description: s.Fault}}, byName[s.Fault]
		if f.order != nil {
			a.order = make(chan error, 1)
			go func() { a.order <- f.order(c, s, stepRand(s)) }()
		} else {
			a.event.Description, a.undo = f.do(c, s, stepRand(s))
		}
		under = append(under, a)
	}
	end(length)
}

// keep writes down what is needed to understand the run.
func (r *Run) keep(out *Result, steps []history.Step, c *Cluster) error {
	if err := history.Save(r.Keep, out.History, out.Verdict); err != nil {
		return err
	}
	err := os.WriteFile(filepath.Join(r.Keep, "plan.txt"), []byte(r.describe(steps)+fmt.Sprintf("\n%v\n", out.Err)), 0o644)
	for _, n := range c.Members {
		err = errors.Join(err, os.WriteFile(filepath.Join(r.Keep, n.name()+".log"), []byte(n.output.String()), 0o644))
	}
	return err
}

func (r *Run) describe(steps []history.Step) string {
	lines := []string{fmt.Sprintf("seed %d, %d nodes, %d shards, %v, backups every %v, lease reads: %t, an index: %t",
		r.Seed, r.Count, r.Shards, r.Length, r.Backups, r.LeaseReads, r.Indexed)}
	for _, s := range steps {
		lines = append(lines, s.String())
	}
	return strings.Join(lines, "\n") + "\n"
}

// stuck ends the program: the simulation stands still, since some goroutine waits for what is outside of it, or for a library's lock that
// another one keeps while it sleeps.
func (r *Run) stuck(steps []history.Step) {
	stacks := make([]byte, 64<<20)
	stacks = stacks[:runtime.Stack(stacks, true)]
	text := fmt.Sprintf("a simulation takes longer than %v\n%s\n%s\n", Standstill, r.describe(steps), stacks)
	if r.Keep != "" && os.MkdirAll(r.Keep, 0o755) == nil {
		_ = os.WriteFile(filepath.Join(r.Keep, "stuck.txt"), []byte(text), 0o644) // it is shown, too
	}
	fmt.Fprint(os.Stderr, text)
	os.Exit(3)
}
