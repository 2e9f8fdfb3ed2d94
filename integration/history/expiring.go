package history

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// An expiring key is a register whose values may have a TTL. The server executes a write at an unknown time between its call and
// its return, so the expiry is only known to lie in an interval. The value must exist before the interval and be gone after it.
// Within the interval a read may see either, but an expired value never reappears.

// clockMargin is the tolerated difference between clocks on one machine in the absence of clock faults.
const clockMargin = 50 * time.Millisecond

// forever is the expiry of a value that never expires.
const forever = time.Duration(math.MaxInt64)

// interval is a closed time interval.
type interval struct{ from, to time.Duration }

func (i interval) overlaps(from, to time.Duration) bool { return i.from <= to && from <= i.to }

// clockFaultPrefix starts the Event.Description of every clock fault.
const clockFaultPrefix = "clock of "

// clockFaultIntervals returns the intervals in which clocks may be wrong. The effect of a clock fault outlasts it: a shard's clock
// drifts from the true time by at most a second plus half of the elapsed time, and recovers at the same rate. The effects of
// faults that start before the recovery add up.
func clockFaultIntervals(events []Event) (all []interval) {
	var faults []Event
	for _, e := range events {
		if len(e.Description) > len(clockFaultPrefix) && e.Description[:len(clockFaultPrefix)] == clockFaultPrefix {
			faults = append(faults, e)
		}
	}
	slices.SortFunc(faults, func(a, b Event) int { return int(a.From - b.From) })
	for _, e := range faults {
		recovery := e.To - e.From + 4*time.Second
		if last := len(all) - 1; last >= 0 && e.From <= all[last].to {
			all[last].to = max(all[last].to, e.To) + recovery
			continue
		}
		all = append(all, interval{e.From, e.To + recovery})
	}
	return all
}

// movesSlots reports whether the event may move slots to another shard, which has a different clock.
func (e Event) movesSlots() bool {
	name, _, _ := strings.Cut(e.Description, ":")
	return slices.Contains([]string{"migrate", "hold", "cancel", "rebalance"}, name)
}

// setDeadlines computes the expiry interval of each value or lock that ops write, and marks the operations whose clock is
// unreliable.
func setDeadlines(ops []*Op, clockFaults []interval, slotsMoved bool) {
	for _, o := range ops {
		o.clockUnreliable = (o.Kind == RateLimit || slotsMoved) && slices.ContainsFunc(clockFaults, func(s interval) bool { return s.overlaps(o.Call, o.Return) })
		if o.Kind != Expiring && o.Kind != Lock || len(o.In) < 2 {
			continue
		}
		ttl := time.Duration(parseInt(o.In[1])) * time.Millisecond
		o.earliestExpiry, o.latestExpiry = o.Call+ttl-clockMargin, forever
		if o.Outcome == OK { // otherwise the write may take effect at any time
			o.latestExpiry = o.Return + ttl + clockMargin
		}
		if slices.ContainsFunc(clockFaults, func(s interval) bool { return s.overlaps(o.Call, o.latestExpiry) }) {
			o.earliestExpiry, o.latestExpiry = o.Call, forever
		}
	}
}

// tallyClocks counts the operations whose checks depend on clocks. It needs the results of setDeadlines.
func tallyClocks(ops []*Op, tally Tally) {
	for _, o := range ops {
		switch {
		case o.Outcome != OK, o.latestExpiry == 0 && o.Kind != RateLimit:
		case o.clockUnreliable, o.latestExpiry == forever:
			tally.count("TTLs and rate limits", uncovered)
		default:
			tally.count("TTLs and rate limits", checked)
		}
	}
}

// expiringState is the model state of an expiring key.
type expiringState struct {
	value                        string
	earliestExpiry, latestExpiry time.Duration
}

func (f expiringState) String() string {
	if f.latestExpiry == forever {
		return f.value
	}
	return fmt.Sprintf("%s until %v … %v", f.value, f.earliestExpiry, f.latestExpiry)
}

// relativeToExpiry reports whether o may have executed before an expiry in the given interval, and whether it may have executed after.
func (o *Op) relativeToExpiry(earliest, latest time.Duration) (before, after bool) {
	return o.Call <= latest, o.Return >= earliest || o.Outcome == Unknown // an unknown operation may execute at any later time
}

// stepExpiring returns the possible states after o, both if the value still existed and if it had expired.
func stepExpiring(f expiringState, o *Op) (next []expiringState) {
	before, after := o.relativeToExpiry(f.earliestExpiry, f.latestExpiry)
	if before {
		next = append(next, f.apply(o)...)
	}
	if f.value != Missing && after {
		next = append(next, expiringState{Missing, forever, forever}.apply(o)...)
	}
	return next
}

// apply returns the state after o executes in state f, or nil if o's reply contradicts f.
func (f expiringState) apply(o *Op) []expiringState {
	allowed, value := stepRegister(f.value, o)
	switch {
	case !allowed:
		return nil
	case value == f.value: // nothing was written: values are unique
		return []expiringState{f}
	case value == Missing || len(o.In) < 2:
		return []expiringState{{value, forever, forever}}
	}
	return []expiringState{{value, o.earliestExpiry, o.latestExpiry}}
}

// ttlChoices are the TTLs that clients use, in milliseconds. All but the last expire while the key is in use.
var ttlChoices = []int{50, 200, 400, 800, 60_000}

// ttlArg returns the n-th TTL choice as a command argument.
func ttlArg(n int) string { return strconv.Itoa(ttlChoices[n%len(ttlChoices)]) }
