package rights

import (
	"bytes"
	"math"
	"slices"

	"github.com/larder-db/larder/engine/value"
)

// Denial identifies the part of a command that is denied. Among selectors, the higher value is reported.
type Denial uint8

const (
	Allowed Denial = iota
	DeniedCommand
	DeniedKey
	DeniedLogin // failed authentication; never returned by Check
	DeniedChannel
	DeniedDatabase // ranks below the others
)

// Denied returns redis-server's message for an object that a user may not run or access.
func Denied(user, verb, object, kind string) string {
	return "User " + user + " has no permissions to " + verb + " the '" + object + "' " + kind
}

// Call describes a command invocation for a permission check.
type Call struct {
	Args [][]byte
	Keys []Key
	// Channels is the half-open range of the channel arguments. Patterns indicates that they are patterns.
	Channels [2]int
	Patterns bool
	// Unbounded lifts the limit on byte comparisons in pattern matching, as log entries of feature level 1 require.
	Unbounded bool
	// Compared is the number of byte comparisons that the last check made.
	Compared int
	// Databases lists the databases that the command accesses.
	Databases []DatabaseUse
}

// maxComparisons limits a check's byte comparisons to about half a second of work. Only patterns and names of thousands
// of bytes each, or thousands of patterns and a million names, can exceed it. Names that are unmatched at the limit are
// denied.
const maxComparisons = 4 * value.MostCompared

// comparisonBudget returns the check's budget of byte comparisons.
func (c *Call) comparisonBudget() int {
	if c.Unbounded {
		return math.MaxInt
	}
	return maxComparisons
}

// Rights is a user's immutable list of selectors, starting with the root selector.
type Rights struct {
	selectors []*Selector
	// Unlimited indicates that everything is allowed, so checks can be skipped.
	Unlimited  bool
	restricted bool
}

// New returns the permissions that the selectors grant. The selectors must not be modified afterwards.
func New(selectors []*Selector) *Rights {
	r := &Rights{selectors: selectors}
	for _, s := range selectors {
		r.Unlimited = r.Unlimited || s.allCommandsAllowed && s.allKeys && s.allChannels && !s.databases.restricted
		r.restricted = r.restricted || s.databases.restricted
	}
	return r
}

// Check returns Allowed if any selector allows the call. Otherwise it returns the highest-ranking denial, and the index
// of the denied argument.
func (r *Rights) Check(c *Command, call *Call) (denied Denial, at int) {
	denied = DeniedDatabase
	deniedArg := 0 // as in Redis, not reset between selectors
	initialBudget := call.comparisonBudget()
	budget := initialBudget
	defer func() { call.Compared = initialBudget - budget }()
	for _, s := range r.selectors {
		denial := DeniedCommand
		if !s.databases.allows(call, &deniedArg) {
			denial = DeniedDatabase
		} else if s.allowsCommand(c, call.Args) {
			denial = s.checkKeysAndChannels(call, &deniedArg, &budget)
		}
		if denial == Allowed {
			return Allowed, 0
		}
		if denial.outranks(denied) || denial == denied && deniedArg > at {
			denied, at = denial, deniedArg
		}
	}
	return denied, at
}

// allowsCommand reports whether the selector allows a command, regardless of its keys.
func (s *Selector) allowsCommand(c *Command, args [][]byte) bool {
	if c.Free || s.allowed.has(c.id) {
		return true
	}
	if s.firstArgs == nil || len(args) < 2 {
		return false
	}
	for _, firstArg := range s.firstArgs[c.id] {
		if bytes.EqualFold(args[1], []byte(firstArg)) {
			return true
		}
	}
	return false
}

// checkKeysAndChannels checks a call's keys and channels. On a denial, it sets at to the argument's index. budget is
// the remaining number of byte comparisons.
func (s *scope) checkKeysAndChannels(call *Call, at, budget *int) Denial {
	if !s.allKeys {
		for _, k := range call.Keys {
			if !s.allowsKey(call.Args[k.At], k.Access, budget) {
				*at = k.At
				return DeniedKey
			}
		}
	}
	if !s.allChannels {
		for i := call.Channels[0]; i < call.Channels[1]; i++ {
			if !s.allowsChannel(call.Args[i], call.Patterns, budget) {
				*at = i
				return DeniedChannel
			}
		}
	}
	return Allowed
}

// RunsAll reports whether a single selector allows all commands of a category in all databases.
func (r *Rights) RunsAll(category string) bool {
	bit := categoryBit(category)
	return slices.ContainsFunc(r.selectors, func(s *Selector) bool {
		return !s.databases.restricted && !slices.ContainsFunc(s.table.all, func(c *Command) bool { return c.categories&bit != 0 && !s.allowed.has(c.id) })
	})
}

// ReadsAll reports whether a selector allows both the command and reading every key. SORT needs this for keys that it
// derives from patterns.
func (r *Rights) ReadsAll(c *Command, args [][]byte) bool {
	for _, s := range r.selectors {
		if s.allowsReadingAllKeys() && s.allowsCommand(c, args) {
			return true
		}
	}
	return false
}

// MayHear reports whether a subscriber of a channel, or of a pattern of channels, may stay subscribed.
func (r *Rights) MayHear(channel []byte, isPattern bool) bool {
	budget := value.MostCompared
	for _, s := range r.selectors {
		if s.allowsChannel(channel, isPattern, &budget) {
			return true
		}
	}
	return false
}
