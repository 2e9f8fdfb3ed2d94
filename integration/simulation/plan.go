package simulation

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/larder-db/larder/integration/history"
)

const (
	// warmUp is how long the clients run before the first step.
	warmUp = 2 * time.Second

	minStepDuration = 200 * time.Millisecond
	maxStepDuration = 4 * time.Second
	maxFaultGap     = 1500 * time.Millisecond

	// skipped starts the description of a fault that was not possible.
	skipped = "skipped"
)

// plan returns the faults and operations of the run, in order. Each fault occurs at least once, and random ones are
// repeated until the plan has the run's minimum duration. One fault in three overlaps with the next. Operations start at
// random times.
func (r *Run) plan() []history.Step {
	rng := newRand(r.Seed, "plan")
	newStep := func(f feature, at time.Duration) history.Step {
		return history.Step{At: at, Duration: minStepDuration + randomDuration(rng, maxStepDuration-minStepDuration),
			Fault: f.name, Nodes: rng.Perm(r.nodeCount()), Seed: rng.Uint64()}
	}
	var pending, repeatable []feature
	for _, f := range r.Features.list() {
		if f.inject != nil {
			pending, repeatable = append(pending, f), append(repeatable, slices.Repeat([]feature{f}, f.weight)...)
		}
	}
	rng.Shuffle(len(pending), func(i, j int) { pending[i], pending[j] = pending[j], pending[i] })
	if i := slices.IndexFunc(pending, func(f feature) bool { return f.early }); i > 0 {
		pending[0], pending[i] = pending[i], pending[0]
	}

	var steps []history.Step
	at, busyUntil := warmUp, warmUp
	for len(pending) > 0 || len(repeatable) > 0 && busyUntil < r.MinDuration {
		if len(pending) == 0 {
			pending = append(pending, pick(rng, repeatable...))
		}
		f := pending[0]
		pending = pending[1:]
		if at += randomDuration(rng, maxFaultGap); f.exclusive {
			at = max(at, busyUntil)
		}
		s := newStep(f, at)
		steps, busyUntil = append(steps, s), max(busyUntil, s.At+s.Duration)
		if f.exclusive || rng.IntN(3) > 0 {
			at = busyUntil
		}
	}
	for _, f := range r.Features.list() {
		for i := 0; f.operation != nil && i < f.weight; i++ {
			steps = append(steps, newStep(f, warmUp+randomDuration(rng, max(busyUntil, r.MinDuration)-warmUp)))
		}
	}
	slices.SortStableFunc(steps, func(a, b history.Step) int { return cmp.Compare(a.At, b.At) })
	return steps
}

func randomDuration(rng *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(rng.Int64N(int64(limit)))
}

// activeFault is a fault that has not been undone yet.
type activeFault struct {
	end   time.Duration // in the plan
	event history.Event
	undo  func()
}

// executePlan executes the steps, undoes all faults and waits for all operations. If a step takes longer than planned,
// the rest of the plan is postponed.
func (r *Run) executePlan(steps []history.Step) {
	start := time.Now()
	sleepUntil := func(at time.Duration) {
		time.Sleep(time.Until(start.Add(at)))
		start = time.Now().Add(-at)
	}
	var active []activeFault
	undoUntil := func(at time.Duration) {
		slices.SortStableFunc(active, func(a, b activeFault) int { return cmp.Compare(a.end, b.end) })
		for ; len(active) > 0 && active[0].end <= at; active = active[1:] {
			sleepUntil(active[0].end)
			active[0].undo()
			r.addEvent(active[0].event)
		}
	}
	var operations sync.WaitGroup
	end := r.MinDuration
	for _, s := range steps {
		undoUntil(s.At)
		sleepUntil(s.At)
		f, _ := lookupFeature(s.Fault)
		s.Nodes = r.source.runningLast(s.Nodes)
		if f.operation != nil {
			operations.Go(func() { r.runOperation(f, s) })
			continue
		}
		active, end = append(active, r.injectFault(f, s)), max(end, s.At+s.Duration)
	}
	undoUntil(end)
	sleepUntil(end)
	operations.Wait()
}

func (r *Run) runOperation(f feature, s history.Step) {
	event := history.Event{From: r.history.Now(), Description: f.name, Impact: f.impact}
	if err := f.operation(r, s, rand.New(rand.NewPCG(s.Seed, 0))); err != nil {
		event.Description += ": " + err.Error()
	} else {
		r.markExercised(f.name)
	}
	r.addEvent(event)
}

func (r *Run) injectFault(f feature, s history.Step) activeFault {
	a, rng := activeFault{end: s.At + s.Duration, event: history.Event{From: r.history.Now(), Impact: f.impact}}, rand.New(rand.NewPCG(s.Seed, 0))
	target := ""
	if f.targetsLeader && rng.IntN(2) == 0 {
		s.Nodes, target = r.source.leaderFirst(s.Nodes), " (leader)"
	}
	a.event.Description, a.undo = f.inject(r, s, rng)
	if a.event.Description += target; !strings.HasPrefix(a.event.Description, skipped) {
		r.markExercised(f.name)
	}
	return a
}

// addEvent records an event that ends now.
func (r *Run) addEvent(e history.Event) {
	e.To = r.history.Now()
	r.history.AddEvent(e)
}

// leaderFirst returns the node indexes with that of the current leader in front, if there is one.
func (c *Cluster) leaderFirst(order []int) []int {
	order = slices.Clone(order)
	if i := slices.IndexFunc(order, func(i int) bool { return c.Members[i].up && c.Members[i].IsLeader() }); i > 0 {
		order[0], order[i] = order[i], order[0]
	}
	return order
}

// runningLast returns the node indexes with that of a running node at the end, where adminNode takes it from.
func (c *Cluster) runningLast(order []int) []int {
	order = slices.Clone(order)
	for i, last := len(order)-2, len(order)-1; i >= 0 && !c.Members[order[last]].up; i-- {
		order[i], order[last] = order[last], order[i]
	}
	return order
}

// clusterFault is a fault that can be injected into any cluster.
type clusterFault func(*Cluster, history.Step, *rand.Rand) (description string, undo func())

// inSource injects a fault into the cluster that the clients use.
func inSource(inject clusterFault) func(*Run, history.Step, *rand.Rand) (string, func()) {
	return func(r *Run, s history.Step, rng *rand.Rand) (string, func()) { return inject(r.source, s, rng) }
}

// inStandby injects one of the faults into the standby cluster.
func inStandby(faults ...clusterFault) func(*Run, history.Step, *rand.Rand) (string, func()) {
	return func(r *Run, s history.Step, rng *rand.Rand) (string, func()) {
		s.Nodes = rng.Perm(len(r.standby.Members))
		description, undo := pick(rng, faults...)(r.standby, s, rng)
		return description + " (standby)", undo
	}
}

// onSource runs an operation on the cluster that the clients use.
func onSource(operation func(*Cluster, history.Step, *rand.Rand) error) func(*Run, history.Step, *rand.Rand) error {
	return func(r *Run, s history.Step, rng *rand.Rand) error { return operation(r.source, s, rng) }
}

// onSomeNodes returns an operation that sends a command to a random number of nodes.
func onSomeNodes(args ...string) func(*Run, history.Step, *rand.Rand) error {
	return func(r *Run, s history.Step, rng *rand.Rand) (err error) {
		for _, i := range s.Nodes[:1+rng.IntN(len(s.Nodes))] {
			_, err = r.source.Members[i].Command(args...)
		}
		return err
	}
}
