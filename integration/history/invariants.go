package history

import (
	"fmt"
	"slices"
	"strings"
)

// checkInvariants checks one key's operations, sorted by call time, for violations that need no search for a linearization. Unlike
// porcupine, these checks never time out. They hold for any prefix of a history.
func checkInvariants(kind Kind, ops []*Op) []string {
	switch kind {
	case Register, Expiring:
		return checkRegisterValues(ops)
	case Counter:
		return checkCounter(ops)
	case List:
		return checkList(ops)
	case Set:
		return checkSet(ops)
	case Queue:
		return checkQueue(ops)
	case Tasks, Jobs:
		return checkJobs(ops)
	case Stream:
		return checkStream(ops)
	case Bank:
		return checkBankTotals(ops)
	case Lock:
		return checkLockTokens(ops)
	case Cached:
		return checkInvalidation(ops)
	case RateLimit:
		return checkRateLimits(ops)
	}
	return nil
}

// lastRead returns the successful operation with the given name that started last, or nil.
func lastRead(ops []*Op, name string) *Op {
	for _, o := range slices.Backward(ops) {
		if o.Name == name && o.Outcome == OK {
			return o
		}
	}
	return nil
}

// longestRead returns the successful operation with the given name that has the longest reply, or nil.
func longestRead(ops []*Op, name string) (longest *Op) {
	for _, o := range ops {
		if o.Name == name && o.Outcome == OK && (longest == nil || len(o.Out) >= len(longest.Out)) {
			longest = o
		}
	}
	return longest
}

// opsByArgument maps each argument of the operations with the given names to its operation.
func opsByArgument(ops []*Op, names ...string) map[string]*Op {
	elements := map[string]*Op{}
	for _, o := range ops {
		if slices.Contains(names, o.Name) {
			for _, element := range o.In {
				elements[element] = o
			}
		}
	}
	return elements
}

// checkRegisterValues checks that every value read comes from a write that did not fail and started before the read returned.
func checkRegisterValues(ops []*Op) (violations []string) {
	written := map[string]*Op{Missing: {}}
	for _, o := range ops {
		if len(o.In) > 0 && o.Name != "evalsha-release" {
			written[o.In[0]] = o
		}
	}
	for _, o := range ops {
		if o.Outcome != OK || !slices.Contains([]string{"get", "getset", "cas", "evalsha-cas"}, o.Name) {
			continue
		}
		switch w := written[o.Out[0]]; {
		case w == nil:
			violations = append(violations, fmt.Sprintf("%s: no client wrote this value", o))
		case w.Outcome == Failed:
			violations = append(violations, fmt.Sprintf("%s: the write of this value failed: %s", o, w))
		case w.Call > o.Return:
			violations = append(violations, fmt.Sprintf("%s: the value was written later", o))
		}
	}
	return violations
}

// checkCounter checks that the counter includes each acknowledged increment once, each unknown one at most once, and no failed
// one, and that no two increments return the same number.
func checkCounter(ops []*Op) (violations []string) {
	last := lastRead(ops, "get")
	acknowledged, possible := 0, 0 // increments that must be, and that may be, in the last read
	byReply := map[string]*Op{}
	for _, o := range ops {
		if o.Name != "incr" && o.Name != "fcall-incr" || o.Outcome == Failed {
			continue
		}
		if last != nil && o.Call < last.Return {
			possible++
		}
		if o.Outcome == OK {
			if last != nil && o.Return < last.Call {
				acknowledged++
			}
			if first := byReply[o.Out[0]]; first != nil {
				violations = append(violations, fmt.Sprintf("two increments returned %s", o.Out[0]))
			}
			byReply[o.Out[0]] = o
		}
	}
	if last != nil {
		if n := int(parseInt(last.Out[0])); n < acknowledged || n > possible {
			violations = append(violations, fmt.Sprintf("the counter was last read as %d; %d increments were acknowledged, and at most %d can have been executed", n, acknowledged, possible))
		}
	}
	return violations
}

// checkList checks that each acknowledged element appears once, at the position in its reply, that unknown elements appear at most
// once and others never, and that every read is a prefix of the longest one.
func checkList(ops []*Op) (violations []string) {
	last, longest := lastRead(ops, "range"), longestRead(ops, "range")
	if last == nil {
		return nil
	}
	violations = checkDuplicates(longest.Out)
	pushes := opsByArgument(ops, "push")
	violations = append(violations, checkOrigins(longest.Out, pushes)...)
	for element, push := range pushes {
		if push.Outcome != OK {
			continue
		}
		if push.Return < last.Call && !slices.Contains(last.Out, element) {
			violations = append(violations, fmt.Sprintf("%s was acknowledged as element %d, but is missing from a later read", element, push.acknowledgedPosition(element)))
		}
		if at := slices.Index(longest.Out, element) + 1; at > 0 && at != push.acknowledgedPosition(element) {
			violations = append(violations, fmt.Sprintf("%s was acknowledged as element %d, and is element %d", element, push.acknowledgedPosition(element), at))
		}
	}
	for _, o := range ops {
		if o.Name == "range" && o.Outcome == OK && !slices.Equal(o.Out, longest.Out[:len(o.Out)]) {
			violations = append(violations, fmt.Sprintf("a read of %d elements is not a prefix of the list: %s", len(o.Out), truncate(o.String())))
		}
	}
	slices.Sort(violations)
	return violations
}

// acknowledgedPosition returns the 1-based position of a pushed element, derived from the list length in the push's reply.
func (o *Op) acknowledgedPosition(element string) int {
	return int(parseInt(o.Out[0])) - len(o.In) + slices.Index(o.In, element) + 1
}

// checkSet checks that every read contains all members acknowledged before it, no duplicates, and no member that was rejected or
// never sent.
func checkSet(ops []*Op) (violations []string) {
	adds := opsByArgument(ops, "add")
	for _, read := range ops {
		if read.Name != "members" || read.Outcome != OK {
			continue
		}
		violations = append(violations, checkDuplicates(read.Out)...)
		violations = append(violations, checkOrigins(read.Out, adds)...)
		for member, add := range adds {
			if _, present := slices.BinarySearch(read.Out, member); !present && add.Outcome == OK && add.Return < read.Call {
				violations = append(violations, fmt.Sprintf("%s was acknowledged, but is missing from a later read", member))
			}
		}
	}
	slices.Sort(violations)
	return slices.Compact(violations)
}

// checkBankTotals checks that the balances in every read of all accounts sum to zero.
func checkBankTotals(ops []*Op) (violations []string) {
	for _, o := range ops {
		if o.Outcome != OK || !slices.Contains([]string{"balances", "exec-balances", "eval-balances"}, o.Name) {
			continue
		}
		var total int64
		for _, text := range o.Out {
			total += parseInt(text)
		}
		if total != 0 {
			violations = append(violations, fmt.Sprintf("%s: the accounts add up to %d", o, total))
		}
	}
	return violations
}

// checkDuplicates returns a violation for each repeated element.
func checkDuplicates(elements []string) (violations []string) {
	seen := map[string]bool{}
	for _, e := range elements {
		if seen[e] {
			violations = append(violations, e+" appears more than once")
		}
		seen[e] = true
	}
	return violations
}

// checkOrigins returns a violation for each element that no operation in from sent, or whose operation failed.
func checkOrigins(elements []string, from map[string]*Op) (violations []string) {
	for _, e := range elements {
		switch o := from[e]; {
		case o == nil:
			violations = append(violations, e+" appears, but no client sent it")
		case o.Outcome == Failed:
			violations = append(violations, fmt.Sprintf("%s appears, but its write failed: %s", e, o.Error))
		}
	}
	return violations
}

// maxReportBytes limits the length of one operation or violation in a report.
const maxReportBytes = 300

// truncate cuts text to maxReportBytes.
func truncate(text string) string {
	if len(text) <= maxReportBytes {
		return text
	}
	return strings.ToValidUTF8(text[:maxReportBytes], "") + "…"
}
