package history

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// standing is how a rule treats an operation. It depends on the circumstances, and not on whether the operation keeps the rule.
type standing int

const (
	checked   standing = iota
	exempt             // an exception of the rule applies, as to a request in flight when a leader fails
	uncovered          // the rule promises nothing under an injected fault, on a starved machine or in this topology
)

// standingUnder returns the standing of an operation with the conditions c, under a rule that does not cover some conditions and
// exempts others.
func standingUnder(c, notCovered, exempted conditions) standing {
	switch {
	case c.hasAny(notCovered):
		return uncovered
	case c.hasAny(exempted):
		return exempt
	}
	return checked
}

// Tally counts the operations of each standing, by rule. It exposes a checker whose exceptions have displaced its rule.
type Tally map[string][uncovered + 1]int

// minExemptions is the number of a rule's exemptions from which they must be a minority. One failover can cause fewer.
const minExemptions = 200

// count records an operation's standing under a rule, and reports whether the operation must keep the rule.
func (t Tally) count(rule string, s standing) bool {
	counts := t[rule]
	counts[s]++
	t[rule] = counts
	return s == checked
}

// Err returns an error for each rule that has exempted most of the operations that it covers.
func (t Tally) Err() (err error) {
	for _, rule := range slices.Sorted(maps.Keys(t)) {
		if n := t[rule]; n[exempt] > n[checked] && n[exempt] >= minExemptions {
			err = errors.Join(err, fmt.Errorf("the check of %s has exempted %d of %d operations", rule, n[exempt], n[exempt]+n[checked]))
		}
	}
	return err
}

// String returns a line for each rule.
func (t Tally) String() string {
	var text strings.Builder
	for _, rule := range slices.Sorted(maps.Keys(t)) {
		n := t[rule]
		fmt.Fprintf(&text, "%s: %d checked, %d exempt, %d not covered\n", rule, n[checked], n[exempt], n[uncovered])
	}
	return text.String()
}
