package history

import (
	"fmt"
	"strings"
	"time"
)

// The states of CACHE.FETCH.
const (
	stateFresh   = "fresh"
	stateStale   = "stale"
	stateAbsent  = "absent"
	stateMissing = "missing"
)

// cachedState is the model state of a value that is read with CACHE.FETCH and stored with CACHE.FILL.
type cachedState struct {
	state     string
	value     string // Missing if there is no value
	expires   bool   // the value may expire at any time; expiring.go checks the timing of expiry
	hasGrace  bool   // the value is stale for a while before it expires
	token     string // the lease that may fill the key; a write to the key revokes it
	grantedAt time.Duration
}

var emptyCachedState = cachedState{state: stateMissing, value: Missing}

func (b cachedState) String() string {
	return strings.TrimSpace(b.state + " " + b.value + " " + b.token)
}

// stepCached returns the possible states after o, given that the value may have become stale or expired before o.
func stepCached(b cachedState, o *Op) (next []cachedState) {
	next = b.apply(o)
	if b.state == stateFresh && b.hasGrace {
		stale := b
		stale.state, stale.hasGrace = stateStale, false
		next = append(next, stale.apply(o)...)
	}
	if b.expires {
		gone := emptyCachedState
		gone.token, gone.grantedAt = b.token, b.grantedAt
		next = append(next, gone.apply(o)...)
	}
	return next
}

// apply returns the possible states after o executes in state b, or nil if o's reply contradicts b.
func (b cachedState) apply(o *Op) []cachedState {
	visible := Missing // the value that plain commands such as GET see
	if b.state == stateFresh {
		visible = b.value
	}
	onlyIf := func(matches bool, next cachedState) []cachedState {
		if matches {
			return []cachedState{next}
		}
		return nil
	}
	switch o.Name {
	case "get":
		return onlyIf(o.mayHaveReturned(visible), b)
	case "fetch", "fetch-wait":
		if o.fetchTimedOut() { // the reply does not reflect the key's state
			return []cachedState{b}
		}
		matches := o.Out[0] == b.state && o.Out[1] == b.value
		if o.acquired() {
			b.token, b.grantedAt = o.Out[2], o.Return
		}
		return onlyIf(matches, b)
	case "fill", "fill-none":
		if o.Outcome == OK && o.Out[0] == "0" { // a lease may end for many reasons
			return []cachedState{b}
		}
		if b.token == o.In[0] {
			return []cachedState{stateAfterFill(o)}
		}
		// An unanswered fill may still be in the log when another client gets the lease. checkInvalidation checks its value.
		if o.Outcome == Unknown && b.token != "" && o.Call <= b.grantedAt {
			return []cachedState{b, stateAfterFill(o).keepLaterLease(b, o)}
		}
		return onlyIf(o.Outcome != OK, b)
	case "give-up":
		return []cachedState{b}
	case "invalidate":
		if visible == Missing {
			return onlyIf(o.mayHaveReturned("0"), emptyCachedState.keepLaterLease(b, o))
		}
		return onlyIf(o.mayHaveReturned("1"), emptyCachedState.keepLaterLease(b, o))
	case "update":
		return onlyIf(o.mayHaveReturned("OK"), cachedState{state: stateFresh, value: o.In[0]}.keepLaterLease(b, o))
	}
	return nil
}

// stateAfterFill returns the state that a successful fill stores.
func stateAfterFill(fill *Op) cachedState {
	if fill.Name == "fill-none" {
		return cachedState{state: stateAbsent, value: Missing, expires: true}
	}
	return cachedState{state: stateFresh, value: fill.In[1], expires: true, hasGrace: len(fill.In) > 3}
}

// keepLaterLease returns b, the state after a write, with the lease of the earlier state if that lease was granted after the write
// was sent. Such a write may already have been in the log, and need not revoke the lease: the lease holder reads the database
// later, and so sees the change. checkInvalidation verifies that.
func (b cachedState) keepLaterLease(before cachedState, write *Op) cachedState {
	if write.Call <= before.grantedAt {
		b.token, b.grantedAt = before.token, before.grantedAt
	}
	return b
}

// fetchTimedOut reports whether o timed out waiting for another client to build the value.
func (o *Op) fetchTimedOut() bool {
	return o.Name == "fetch-wait" && o.Outcome == OK && o.Out[0] == stateMissing && o.Out[2] == "0"
}

// version returns the sequence number of a database value. Later values have higher numbers.
func version(value string) int64 {
	_, number, _ := strings.Cut(value, "=")
	return parseInt(number) // 0 for the initial value
}

// checkInvalidation checks that no read returns an old database value after the DEL or SET for a newer one was acknowledged.
func checkInvalidation(ops []*Op) (violations []string) {
	changes := opsByArgument(ops, "invalidate", "update")
	for _, read := range ops {
		value := Missing
		switch {
		case read.Outcome != OK:
		case read.Name == "get":
			value = read.Out[0]
		case len(read.Out) == 4:
			value = read.Out[1]
		}
		if value == Missing {
			continue
		}
		writer := changes[value]
		if writer == nil && value != initialValue(read.Key) {
			violations = append(violations, fmt.Sprintf("%s: no client wrote this value", read))
		}
		if writer != nil && writer.Name == "update" && writer.Outcome == Unknown { // the update may take effect at any time
			continue
		}
		for _, change := range changes {
			if change.Outcome == OK && change.Return < read.Call && version(change.In[0]) > version(value) {
				violations = append(violations, fmt.Sprintf("%s: the value was invalidated by %s", read, change))
				break
			}
		}
	}
	return violations
}

// leaseDuration is leaseMillis as a time.Duration.
var leaseDuration = time.Duration(parseInt(leaseMillis)) * time.Millisecond

// latestLeaseEnd returns the time by which a lease that o may have acquired had certainly ended.
func (o *Op) latestLeaseEnd(ops []*Op) time.Duration {
	if o.Outcome == Unknown {
		return o.Return // the client closed its connection then
	}
	end := o.Return + leaseDuration + clockMargin
	if o.Disconnected > 0 {
		end = min(end, o.Disconnected)
	}
	for _, fill := range ops {
		if fill.Outcome == OK && (fill.Name == "fill" || fill.Name == "fill-none" || fill.Name == "give-up") && fill.In[0] == o.Out[2] {
			end = min(end, fill.Return)
		}
	}
	return end
}

// timedOutWithoutBuilder returns a function that reports whether a fetch timed out while no client can have held the lease.
func timedOutWithoutBuilder(ops []*Op) func(o *Op) bool {
	ends := map[*Op]time.Duration{}
	for _, o := range ops {
		if o.acquired() || o.Outcome == Unknown && (o.Name == "fetch" || o.Name == "fetch-wait") {
			ends[o] = o.latestLeaseEnd(ops)
		}
	}
	return func(o *Op) bool {
		if !o.fetchTimedOut() {
			return false
		}
		for builder, end := range ends {
			if builder.Call <= o.Return && end >= o.Call {
				return false
			}
		}
		return true
	}
}

// checkSingleBuilder checks that at most one client at a time holds the lease while the cluster is stable.
func checkSingleBuilder(ops []*Op, periods timeline) (violations []string) {
	var previous *Op
	for _, o := range ops {
		if !o.acquired() {
			continue
		}
		if previous != nil && !leaseMayHaveEnded(ops, previous, o) && !leaseMayHaveEnded(ops, o, previous) {
			from, to := previous.Call, max(previous.Return, o.Return)
			if periods.stableBetween(from, to) && !periods.during(from, to).hasAny(leasesEnd) {
				violations = append(violations, fmt.Sprintf("two clients hold the lease: %s, %s", previous, o))
			}
		}
		previous = o
	}
	return violations
}

// leaseMayHaveEnded reports whether a's lease may have ended before b acquired its own.
func leaseMayHaveEnded(ops []*Op, a, b *Op) bool {
	if b.Return < a.Call {
		return false
	}
	if a.Disconnected > 0 && a.Disconnected <= b.Return || a.Call+leaseDuration <= b.Return+clockMargin {
		return true
	}
	for _, o := range ops { // a write may end the lease, whatever its outcome
		if !readOnlyOps[o.Name] && o.Call <= b.Return && (o.Return >= a.Call || o.Outcome == Unknown) {
			return true
		}
	}
	return false
}
