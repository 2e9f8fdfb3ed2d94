package history

import (
	"fmt"
	"slices"
	"time"
)

// lockState is the model state of a lock. As with expiring keys, its expiry is only known to lie in an interval.
type lockState struct {
	owner                        string // Missing if the lock is free
	token                        int64  // 0 if no reply has revealed it yet
	maxToken                     int64  // the highest token in any reply
	earliestExpiry, latestExpiry time.Duration
}

func freeLock(maxToken int64) lockState {
	return lockState{owner: Missing, maxToken: maxToken, earliestExpiry: forever, latestExpiry: forever}
}

func (l lockState) String() string {
	if l.owner == Missing {
		return "free"
	}
	return fmt.Sprintf("%s with %d until %v … %v", l.owner, l.token, l.earliestExpiry, l.latestExpiry)
}

// stepLock returns the possible states after o, both if the lock was still held and if it had expired.
func stepLock(l lockState, o *Op) (next []lockState) {
	before, after := o.relativeToExpiry(l.earliestExpiry, l.latestExpiry)
	if before {
		next = append(next, l.apply(o)...)
	}
	if after && l.owner != Missing {
		next = append(next, freeLock(l.maxToken).apply(o)...)
	}
	return next
}

// apply returns the state after o executes in state l, or nil if o's reply contradicts l.
func (l lockState) apply(o *Op) []lockState {
	switch o.Name {
	case "lock", "lock-wait":
		return l.applyAcquire(o)
	case "holder":
		if o.Outcome != OK || o.Out[2] == l.owner && o.Out[0] == "0" {
			return []lockState{l}
		}
	case "unlock", "break":
		if l.owner != Missing && (o.Name == "break" || o.In[0] == l.owner) {
			if o.mayHaveReturned("1") {
				return []lockState{freeLock(l.maxToken)}
			}
		} else if o.mayHaveReturned("0") {
			return []lockState{l}
		}
	}
	return nil
}

// applyAcquire is apply for the operations lock and lock-wait.
func (l lockState) applyAcquire(o *Op) []lockState {
	acquired := lockState{o.In[0], 0, l.maxToken, o.earliestExpiry, o.latestExpiry}
	switch {
	case o.Outcome == Unknown && l.owner == o.In[0]:
		acquired.token = l.token
		return []lockState{acquired}
	case o.Outcome == Unknown && l.owner != Missing:
		return []lockState{l}
	case o.Outcome == Unknown:
		return []lockState{acquired}
	case o.timedOutOnFreeLock():
		return []lockState{l}
	case o.Out[0] == "0":
		if o.Out[2] == l.owner && l.owner != o.In[0] && l.owner != Missing {
			return []lockState{l}
		}
		return nil
	}
	acquired.token = parseInt(o.Out[0])
	acquired.maxToken = max(l.maxToken, acquired.token)
	renewed := l.owner == o.In[0]
	switch {
	case o.Out[2] != o.In[0], !renewed && l.owner != Missing: // another owner holds the lock
		return nil
	case renewed && l.token != 0 && acquired.token != l.token: // a renewal must keep the token
		return nil
	case (!renewed || l.token == 0) && acquired.token <= l.maxToken && !o.clockUnreliable:
		return nil
	}
	return []lockState{acquired}
}

// timedOutOnFreeLock reports whether o timed out waiting for a lock, with a reply that names no owner. This does not constrain the
// model: the lock may just have been released, or its state may have been unreadable.
func (o *Op) timedOutOnFreeLock() bool {
	return o.Name == "lock-wait" && o.Outcome == OK && o.Out[0] == "0" && o.Out[2] == Missing
}

// acquired reports whether o acquired a lock or a lease.
func (o *Op) acquired() bool {
	switch {
	case o.Outcome != OK:
		return false
	case o.Kind == Lock:
		return o.Name != "holder" && len(o.Out) == 3 && o.Out[0] != "0"
	}
	return o.Kind == Cached && len(o.Out) == 4 && o.Out[2] != "0"
}

// checkLockTokens checks that each fencing token belongs to one owner, and that tokens never decrease.
func checkLockTokens(ops []*Op) (violations []string) {
	for i, a := range ops {
		for _, b := range ops[:i] {
			if !a.acquired() || !b.acquired() || a.clockUnreliable || b.clockUnreliable {
				continue
			}
			one, other := parseInt(b.Out[0]), parseInt(a.Out[0])
			switch {
			case one == other && a.In[0] != b.In[0]:
				violations = append(violations, fmt.Sprintf("%s and %s have the same token", b, a))
			case one > other && b.Return < a.Call, one < other && a.Return < b.Call:
				violations = append(violations, fmt.Sprintf("tokens decrease: %s, %s", b, a))
			}
		}
	}
	return violations
}

const (
	// maxIdleTimeouts limits consecutive timeouts on a lock or lease that no client holds. A single one can result from a race.
	maxIdleTimeouts = 2
	// maxOvertakes limits how many later clients in a row may acquire a lock before a client that is already waiting.
	maxOvertakes = 3
)

// checkLockFairness checks that waiters acquire a lock in order of arrival while the cluster is stable.
func checkLockFairness(ops []*Op, periods timeline) (violations []string) {
	for _, w := range ops {
		if w.Name != "lock-wait" || w.Outcome != OK || w.acquired() {
			continue
		}
		// The request was queued for cacheWaitTimeout, somewhere between its call and its return. Only the interval common to all
		// such placements counts. A request sent during the first third of the wait may have arrived before this one.
		n, last, end := 0, max(w.Call+cacheWaitTimeout/3, w.Return-cacheWaitTimeout), min(w.Return, w.Call+cacheWaitTimeout)
		for _, o := range ops {
			if o.Name == "lock-wait" && o.acquired() && o.Call > last && o.Return < end {
				n, last = n+1, o.Return
			}
		}
		if n > maxOvertakes && periods.stableBetween(w.Call, w.Return) {
			violations = append(violations, fmt.Sprintf("%s timed out, and %d later clients acquired the lock", w, n))
		}
	}
	return violations
}

// checkIdleWaits checks that clients do not keep timing out on a lock or lease that no client holds while the cluster is stable.
// timedOutIdle identifies such timeouts.
func checkIdleWaits(ops []*Op, periods timeline, timedOutIdle func(o *Op) bool) (violations []string) {
	var waits []*Op
	for _, o := range ops {
		if timedOutIdle(o) {
			waits = append(waits, o)
		}
	}
	for i, first := range waits {
		n, last := 1, first
		for _, o := range waits[i+1:] {
			if o.Call < last.Return {
				continue
			}
			if n, last = n+1, o; n > maxIdleTimeouts {
				break
			}
		}
		served := slices.ContainsFunc(ops, func(o *Op) bool { return o.acquired() && o.Call < last.Return && o.Return > first.Call })
		if n > maxIdleTimeouts && !served && periods.stableBetween(first.Call, last.Return) {
			return append(violations, fmt.Sprintf("%d clients in a row timed out with no holder; the last: %s", n, last))
		}
	}
	return violations
}
