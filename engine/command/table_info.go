package command

import (
	"math"
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/rights"
)

// bitName pairs a flag bit with its name.
type bitName[T any] struct {
	bit  T
	word string
}

// flagNames lists the flags that COMMAND shows, in output order.
var flagNames = []bitName[Flags]{
	{Write, "write"}, {ReadOnly, "readonly"}, {DenyOOM, "denyoom"}, {Admin, "admin"}, {PubSub, "pubsub"},
	{NoScript, "noscript"}, {Blocking, "blocking"}, {Loading, "loading"}, {Stale, "stale"},
	{SkipMonitor, "skip_monitor"}, {SkipSlowlog, "skip_slowlog"}, {Asking, "asking"}, {Fast, "fast"},
	{NoAuth, "no_auth"}, {NoAsyncLoading, "no_async_loading"},
	{NoMandatoryKeys, "no_mandatory_keys"}, {NoMulti, "no_multi"}, {MovableKeys, "movablekeys"}, {AllowBusy, "allow_busy"},
}

// useNames lists the key specification flags that COMMAND shows, in output order.
var useNames = []bitName[KeyUse]{
	{RO, "RO"}, {RW, "RW"}, {OW, "OW"}, {RM, "RM"}, {Access, "access"}, {Update, "update"}, {Insert, "insert"},
	{Delete, "delete"}, {NotKey, "not_key"}, {Incomplete, "incomplete"}, {VariableFlags, "variable_flags"},
}

// namesOfBits returns the names of the bits in set.
func namesOfBits[T Flags | KeyUse](set T, names []bitName[T]) []string {
	var out []string
	for _, n := range names {
		if set&n.bit != 0 {
			out = append(out, n.word)
		}
	}
	return out
}

// Names returns the flags as COMMAND shows them. Flags that Redis lacks are omitted.
func (f Flags) Names() []string {
	if f&RunsScript != 0 {
		f &^= Write | DenyOOM
	}
	if f&Libraries != 0 {
		f &^= ReadOnly
	}
	if f&Blocking != 0 { // scripts may call blocking commands, except in entries of level 1
		f &^= NoScript
	}
	return namesOfBits(f, flagNames)
}

// Names returns the key specification flags as COMMAND shows them.
func (u KeyUse) Names() []string { return namesOfBits(u, useNames) }

// Categories returns the command's ACL categories without the leading @: those that its flags and group imply, adjusted
// by Extra. The group of a container implies none.
func (c *Command) Categories() []string {
	has := map[string]bool{}
	if c.Flags&(Write|RunsScript) == Write {
		has["write"] = true
	}
	if c.Flags&ReadOnly != 0 && c.Group != "scripting" {
		has["read"] = true
	}
	if c.Flags&Admin != 0 {
		has["admin"], has["dangerous"] = true, true
	}
	if c.Flags&PubSub != 0 {
		has["pubsub"] = true
	}
	if c.Flags&Blocking != 0 {
		has["blocking"] = true
	}
	if c.Flags&Fast != 0 {
		has["fast"] = true
	} else {
		has["slow"] = true
	}
	if g := groups[c.Group].category; g != "" && c.Sub == nil {
		has[g] = true
	}
	for word := range strings.FieldsSeq(c.Extra) {
		word, without := strings.CutPrefix(word, "-")
		has[word] = !without
	}
	return slices.DeleteFunc(slices.Clone(rights.Categories), func(word string) bool { return !has[word] })
}

// KeyRange returns the first key, last key and step that COMMAND shows besides the key specifications. A negative last
// counts from the end. Adjacent ranges are merged. All results are 0 if no keys have fixed positions.
func (c *Command) KeyRange() (first, last, step int) {
	if len(c.Keys) == 0 {
		return 0, 0, 0
	}
	if s := &c.Keys[0]; len(c.Keys) == 1 && s.isRange() {
		return s.First, s.Last, s.Step
	}
	first, last = math.MaxInt, 0
	for i := range c.Keys {
		s := &c.Keys[i]
		if !s.isRange() || s.Step != 1 || last != 0 && s.First != last+1 {
			continue
		}
		first = min(first, s.First)
		if last = max(last, s.Last); s.Last < 0 {
			last = s.Last
		}
	}
	if first == math.MaxInt {
		return 0, 0, 0
	}
	return first, last, 1
}

// isRange reports whether s describes keys at fixed positions.
func (s *KeySpec) isRange() bool { return s.Numkeys == 0 && s.Keyword == "" && !s.hasNoPositions() }
