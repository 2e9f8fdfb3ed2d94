package history

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/larder-db/larder/integration/nodes"
)

// Run describes one test run: a workload on a cluster, under a plan of faults.
type Run struct {
	Cluster  *nodes.Cluster
	Seed     uint64        // of the plan and of the workload
	Duration time.Duration // of the plan
	Faults   []Fault
	Steps    []Step // the plan; if nil, it is generated from Seed
	Clients  int
	Prefix   string // of key names
	Log      func(format string, args ...any)
	OnStart  func(*History) // if not nil, receives the history before the clients start
	Layout   Layout
	// DeepPipelines sets SharedConnections.Deep.
	DeepPipelines bool
	// Redeliver is Workload.Redeliver. If it is empty, Execute sets it from Seed.
	Redeliver string

	shared *SharedConnections // set by Execute
}

const (
	// clientTimeout is how long a client waits for a reply: longer than a failover, shorter than most faults.
	clientTimeout = 3 * time.Second
	clientPause   = 2 * time.Millisecond
	burstInterval = 100 * time.Millisecond // of the shared connections
	// sharedTimeout is their timeout. It is long enough to tell a hung request from a starved machine.
	sharedTimeout = 40 * time.Second
	// stableRunTime is how long clients continue after recovery, so that the checks on waiters and messages have a stable period.
	stableRunTime = maxRecoveryDelay
	// recoveryTimeout limits each wait for a healed cluster to serve clients and to return all keys.
	recoveryTimeout = 60 * time.Second
	// minOpsAfterRecovery is how many operations must succeed after healing. It is high enough to include every kind.
	minOpsAfterRecovery = 1000
	// opsPerRecoveryTimeout is how many of those must succeed within each recoveryTimeout. With the race detector on a busy machine,
	// the shared connections saturate the servers, and the other clients complete about ten operations per second.
	opsPerRecoveryTimeout = 50
)

// clusterSystem adapts a nodes.Cluster to System.
type clusterSystem struct{ *nodes.Cluster }

func (s clusterSystem) NodeCount() int { return len(s.Cluster.Nodes) }

func (s clusterSystem) Dial(node int) (Conn, error) {
	conn, err := s.Cluster.Nodes[node].Dial(time.Second)
	if err != nil {
		return nil, err
	}
	return conn, nil
}

func (s clusterSystem) NodeIndex(addr string) int {
	return slices.IndexFunc(s.Cluster.Nodes, func(n *nodes.Node) bool { return n.Addr() == addr })
}

// Execute runs the workload and the plan, heals the cluster, and checks the history. The error reports a run that could not be
// completed, or a failure outside the history: a cluster that does not recover, an unexpected process exit, replicas that
// differ, or a violation on the shared connections.
func (r *Run) Execute() (*History, *Verdict, error) {
	w := &Workload{System: clusterSystem{r.Cluster}, Clients: r.Clients, Readers: len(r.Cluster.Nodes), Seed: r.Seed, Prefix: r.Prefix,
		Timeout: clientTimeout, Pause: clientPause, Documents: r.Cluster.DamageEnabled()}
	w.Indexed = w.Documents && r.Seed%2 == 1 // a shard with an index defers no entries at startup
	r.Redeliver = cmp.Or(r.Redeliver, RedeliverFor(r.Seed))
	w.Redeliver = r.Redeliver
	setupErr := w.Setup(recoveryTimeout)
	h := New()
	w.History = h
	shared := &SharedConnections{System: w.System, History: h, Seed: r.Seed, Prefix: r.Prefix + "shared:", Timeout: sharedTimeout,
		Interval: burstInterval, Layout: r.Layout, Deep: r.DeepPipelines}
	r.shared = shared
	if setupErr == nil {
		setupErr = shared.Setup(recoveryTimeout)
	}
	if r.OnStart != nil {
		r.OnStart(h)
	}
	if setupErr != nil {
		return h, h.Check(), setupErr
	}
	stopWatching := h.Watch(w.System)
	stop := make(chan struct{})
	var clients sync.WaitGroup
	clients.Go(func() { w.Run(stop) })
	clients.Go(func() { shared.Run(stop) })
	err := r.executePlan(h)
	if err == nil {
		err = r.awaitRecovery(w)
		time.Sleep(stableRunTime)
	}
	close(stop)
	clients.Wait()
	if err == nil {
		err = errors.Join(w.ReadAll(recoveryTimeout), shared.ReadAll(recoveryTimeout))
	}
	stopWatching()
	if err == nil {
		err = r.Cluster.AwaitSettled()
	}
	if err == nil {
		_, err = r.Cluster.AwaitSameData()
	}
	if err == nil {
		err = w.AwaitIndexes(min(len(r.Cluster.Nodes), 3), recoveryTimeout)
	}
	v := h.Check()
	tally, sharedErr := shared.Check()
	maps.Copy(v.Tally, tally)
	return h, v, errors.Join(err, sharedErr, r.Cluster.ExitError())
}

// awaitRecovery heals the cluster and waits until it serves clients again.
func (r *Run) awaitRecovery(w *Workload) error {
	if err := r.Cluster.Heal(); err != nil {
		return fmt.Errorf("the cluster cannot be healed: %w", err)
	}
	if err := r.Cluster.AwaitHealthy(); err != nil {
		return fmt.Errorf("the healed cluster is not healthy: %w", err)
	}
	if r.Cluster.Damaged != nil {
		if err := r.Cluster.AwaitIntact(recoveryTimeout); err != nil {
			return err
		}
	}
	for range minOpsAfterRecovery / opsPerRecoveryTimeout {
		if err := awaitOps(w, opsPerRecoveryTimeout); err != nil {
			return err
		}
	}
	return nil
}

// awaitOps waits until count more operations have succeeded.
func awaitOps(w *Workload, count int) error {
	before := w.Acknowledged()
	for deadline := time.Now().Add(recoveryTimeout); w.Acknowledged() < before+count; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			return fmt.Errorf("the healed cluster does not serve: %d of %d operations succeeded in %v", w.Acknowledged()-before, count, recoveryTimeout)
		}
	}
	return nil
}

// activeFault is a fault that has been injected and not yet undone.
type activeFault struct {
	endsAt time.Duration
	event  Event
	undo   func() error
}

// executePlan injects and undoes the plan's faults sequentially. A slow step delays the following ones, so the order is always
// that of the plan.
func (r *Run) executePlan(h *History) error {
	byName := map[string]Fault{}
	for _, f := range r.Faults {
		byName[f.Name] = f
	}
	var active []activeFault
	undoUntil := func(upTo time.Duration) error {
		slices.SortStableFunc(active, func(a, b activeFault) int { return int(a.endsAt - b.endsAt) })
		for len(active) > 0 && active[0].endsAt <= upTo {
			a := active[0]
			active = active[1:]
			sleepUntil(h, a.endsAt)
			err := a.undo()
			if refused := (backgroundError{}); errors.As(err, &refused) {
				r.Log("%s: %v", a.event.Description, err)
				a.event.Description += ": " + err.Error()
			} else if err != nil {
				return fmt.Errorf("%s cannot be undone: %w", a.event.Description, err)
			}
			a.event.To = h.Now()
			h.AddEvent(a.event)
		}
		return nil
	}
	plan := r.Steps
	if plan == nil {
		plan = Plan(r.Seed, r.Duration, len(r.Cluster.Nodes), r.Faults)
	}
	if err := checkPlan(r.Cluster, plan, r.Faults); err != nil {
		return err
	}
	for _, s := range plan {
		if err := undoUntil(s.At); err != nil {
			return err
		}
		sleepUntil(h, s.At)
		from := h.Now()
		description, undo, err := byName[s.Fault].Inject(r.Cluster, s)
		if err != nil {
			return fmt.Errorf("%s: %w", description, err)
		}
		r.Log("%v %s for %v", from.Round(time.Millisecond), description, s.Duration.Round(time.Millisecond))
		active = append(active, activeFault{s.At + s.Duration, Event{From: from, Description: description, Impact: byName[s.Fault].Impact}, undo})
	}
	if err := undoUntil(r.Duration); err != nil {
		return err
	}
	sleepUntil(h, r.Duration)
	return nil
}

func sleepUntil(h *History, at time.Duration) { time.Sleep(at - h.Now()) }

// Save writes the operations, faults and timeline of a run to dir. If v is not nil, it adds the violations and a visualization of each
// failed key.
func Save(dir string, h *History, v *Verdict) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := writeLines(filepath.Join(dir, "operations.jsonl"), h.Ops()); err != nil {
		return err
	}
	if err := writeLines(filepath.Join(dir, "faults.jsonl"), h.Events()); err != nil {
		return err
	}
	var periods []byte
	for _, p := range h.timeline() {
		periods = fmt.Appendln(periods, p)
	}
	if err := os.WriteFile(filepath.Join(dir, "timeline.txt"), periods, 0o644); err != nil {
		return err
	}
	if v == nil {
		return nil
	}
	text := strings.Join(v.Violations, "\n") + "\n"
	if err := os.WriteFile(filepath.Join(dir, "violations.txt"), []byte(text), 0o644); err != nil {
		return err
	}
	return v.writeVisualizations(dir, h.Events())
}

// writeLines writes values to a file in JSON Lines format.
func writeLines[T any](path string, values []T) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	buffered := bufio.NewWriter(f)
	lines := json.NewEncoder(buffered)
	for _, value := range values {
		if err := lines.Encode(value); err != nil {
			return errors.Join(err, f.Close())
		}
	}
	return errors.Join(buffered.Flush(), f.Close())
}
