package history

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Unless the database has REDELIVER no, a popped element may return to its end of the list. The model of the kinds Tasks and Jobs
// therefore orders only the elements that have never been popped, and lets any other appear anywhere. checkRepeats then limits the
// returns of those that a client has received.

// RedeliverFor returns the Workload.Redeliver of a run. Consecutive seeds cover all values.
func RedeliverFor(seed uint64) string { return []string{"no", "default", "yes"}[seed%3] }

// queueKind returns the kind of queues under a value of Workload.Redeliver.
func queueKind(redeliver string) Kind {
	switch redeliver {
	case "no":
		return Queue
	case "yes":
		return Jobs
	}
	return Tasks
}

// setRedeliver sets REDELIVER for database 0.
func (w *Workload) setRedeliver(timeout time.Duration) (err error) {
	deadline := time.Now().Add(timeout)
	for node := 0; time.Now().Before(deadline); node = (node + 1) % w.System.NodeCount() {
		if err = w.sendTo(node, "DB.CONFIG", "0", "REDELIVER", w.Redeliver); err == nil {
			return nil
		}
		time.Sleep(retryDelay)
	}
	return fmt.Errorf("REDELIVER cannot be set: %w", err)
}

// sendTo sends a command on a new connection, and returns its error.
func (w *Workload) sendTo(node int, args ...string) error {
	conn, err := w.System.Dial(node)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	replies, err := conn.Do(w.Timeout, args)
	if err == nil && replies[0].IsError() {
		return fmt.Errorf("%s: %s", nodeName(node), replies[0].Text)
	}
	return err
}

// jobsState returns a state of the model: the elements that have never been popped, in order, and the others, sorted.
func jobsState(fresh, taken []string) string {
	return strings.Join(fresh, " ") + "|" + strings.Join(slices.Sorted(slices.Values(taken)), " ")
}

// stepJobs is the stepFunc of Tasks and Jobs. An operation with an unknown outcome that has moved a returned element is explained as
// one that has had no effect.
func stepJobs(state string, o *Op) (bool, string) {
	before, after, _ := strings.Cut(state, "|")
	fresh, taken := strings.Fields(before), strings.Fields(after)
	isTaken := func(element string) bool { return slices.Contains(taken, element) }
	switch {
	case o.Name == "range":
		return o.Outcome != OK || slices.Equal(slices.DeleteFunc(slices.Clone(o.Out), isTaken), fresh), state
	case o.Name == "push" || o.Name == "evalsha-push":
		fresh = append(fresh, o.In...)
		if o.Outcome != OK {
			return true, jobsState(fresh, taken)
		}
		returned := int(parseInt(o.Out[0])) - len(fresh)
		return returned >= 0 && returned <= len(taken), jobsState(fresh, taken)
	case o.timedOut(), o.Outcome == OK && isTaken(o.Out[0]):
		return true, state
	case len(fresh) == 0:
		return o.Outcome != OK, state
	}
	first, last := fresh[0], fresh[len(fresh)-1]
	switch o.Name {
	case "blpop":
		return o.mayHaveReturned(first), jobsState(fresh[1:], append(taken, first))
	case "brpop":
		return o.mayHaveReturned(last), jobsState(fresh[:len(fresh)-1], append(taken, last))
	case "rotate":
		return o.mayHaveReturned(first), jobsState(append(fresh[1:], first), taken)
	}
	return false, state
}

// checkJobs checks that no element is lost, or in the list twice.
func checkJobs(ops []*Op) []string {
	violations := checkPopped(ops)
	for _, o := range ops {
		if o.Name == "range" && o.Outcome == OK {
			violations = append(violations, checkDuplicates(o.Out)...)
		}
	}
	return violations
}

// faultEcho is how long after a fault a leader may still take a node for silent, because a query from that time fails.
const faultEcho = 2 * time.Second

// checkRepeats checks that an element that a client has received appears again only if mayBeUndone allows it.
func checkRepeats(ops []*Op, t timeline) (violations []string) {
	for _, pop := range ops {
		if !pop.hasPopped() {
			continue
		}
		for _, o := range ops {
			isLater := o.Call > pop.Return || o != pop && o.hasPopped()
			if !isLater || o.Outcome != OK || !slices.Contains(o.Out, pop.Out[0]) {
				continue
			}
			mayBeEarlier := o.hasPopped() && o.Call <= pop.Return
			if !mayBeUndone(pop, o, ops, t) && !(mayBeEarlier && mayBeUndone(o, pop, ops, t)) {
				violations = append(violations, fmt.Sprintf("%s: the acknowledged pop is undone: %s", pop, o))
			}
		}
	}
	return violations
}

// mayBeUndone reports whether the element of an acknowledged pop may have returned for another operation. That needs REDELIVER yes
// and a fault, and the element must not have been released before.
func mayBeUndone(pop, other *Op, ops []*Op, t timeline) bool {
	if pop.Kind != Jobs {
		return false
	}
	during := t.during(min(pop.Call, other.Call)-faultEcho, max(pop.Return, other.Return), pop.Node, other.Node)
	if !during.hasAny(anyFault | leaderChange | down | stalled) {
		return false
	}
	i := slices.IndexFunc(ops, func(o *Op) bool { return o.Client == pop.Client && o.Call >= pop.Return && o != pop })
	if i < 0 || ops[i].Releases != pop.Out[0] || ops[i].Outcome != OK {
		return true
	}
	// A leader that takes the node for silent may return the element before the release is logged. A node that has just started
	// may not know the setting yet.
	mayBeSilent := t.during(pop.Call-faultEcho, ops[i].Return, pop.Node).hasAny(linkFault | otherFault | stalled)
	return mayBeSilent || t.during(pop.Call-faultEcho, pop.Call-faultEcho/2, pop.Node).hasAny(down)
}
