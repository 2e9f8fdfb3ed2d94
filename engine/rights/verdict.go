package rights

import (
	"bytes"
	"math"
	"slices"

	"github.com/larder-db/larder/engine/value"
)

// Denial says what of a command is not allowed. A later one is told rather than an earlier one.
type Denial uint8

const (
	Allowed Denial = iota
	DeniedCommand
	DeniedKey
	DeniedLogin // no verdict on a command
	DeniedChannel
	DeniedDatabase // ranks below the others
)

// Denied is redis-server's sentence on something that a user may not run or access.
func Denied(user, verb, object, kind string) string {
	return "User " + user + " has no permissions to " + verb + " the '" + object + "' " + kind
}

// Call is a command with its arguments, as it is judged.
type Call struct {
	Args [][]byte
	Keys []Key
	// Channels are the places of the channels among the arguments, from the first to before the last; Patterns says that they are patterns.
	Channels [2]int
	Patterns bool
	// Unbounded says that the verdict may take any number of comparisons of bytes with patterns, as in entries of level 1.
	Unbounded bool
	// Compared is how many the latest verdict took.
	Compared int
	// Databases lists the databases that the command accesses.
	Databases []DatabaseUse
}

// mostCompared bounds the comparisons of bytes that a verdict takes: about half a second. Only patterns and names of thousands of
// bytes each can take more, or thousands of patterns and a million names. Names that have not been compared by then are denied.
const mostCompared = 4 * value.MostCompared

// comparisons are how many the verdict may take.
func (c *Call) comparisons() int {
	if c.Unbounded {
		return math.MaxInt
	}
	return mostCompared
}

// Rights are selectors, the first of which is the user's own. They are not changed.
type Rights struct {
	selectors []*Selector
	// Unlimited says that everything is allowed: nobody needs to ask.
	Unlimited bool
	bound     bool
}

// New is the rights that selectors give, which are not changed any more.
func New(selectors []*Selector) *Rights {
	r := &Rights{selectors: selectors}
	for _, s := range selectors {
		r.Unlimited = r.Unlimited || s.free && s.allKeys && s.allChannels && !s.databases.bound
		r.bound = r.bound || s.databases.bound
	}
	return r
}

// Check says whether a command is allowed. Of what is denied by all selectors, at is the place among the arguments.
func (r *Rights) Check(c *Command, call *Call) (denied Denial, at int) {
	denied = DeniedDatabase
	last := 0 // as in Redis, it stays from one selector to the next
	most := call.comparisons()
	left := most
	defer func() { call.Compared = most - left }()
	for _, s := range r.selectors {
		why := DeniedCommand
		if !s.databases.allows(call, &last) {
			why = DeniedDatabase
		} else if s.mayRun(c, call.Args) {
			why = s.check(call, &last, &left)
		}
		if why == Allowed {
			return Allowed, 0
		}
		if why.outranks(denied) || why == denied && last > at {
			denied, at = why, last
		}
	}
	return denied, at
}

// AllowsKey says whether a command is allowed that names one key and nothing else to be judged. It ignores databases.
func (r *Rights) AllowsKey(c *Command, key []byte, access Access) bool {
	left := mostCompared
	for _, s := range r.selectors {
		if s.allowed.has(c.id) && s.mayUse(key, access, &left) {
			return true
		}
	}
	return false
}

// MayKnow says whether the user may read or write a key with any command, and so may see its name.
func (r *Rights) MayKnow(key []byte) bool {
	left := mostCompared
	return slices.ContainsFunc(r.selectors, func(s *Selector) bool { return s.mayUse(key, 0, &left) })
}

// mayRun says whether the selector allows a command, whatever its keys.
func (s *Selector) mayRun(c *Command, args [][]byte) bool {
	if c.Free || s.allowed.has(c.id) {
		return true
	}
	if s.first == nil || len(args) < 2 {
		return false
	}
	for _, first := range s.first[c.id] {
		if bytes.EqualFold(args[1], []byte(first)) {
			return true
		}
	}
	return false
}

// check judges the keys and the channels of a command. at is set to the place of one that is denied, and left is what comparisons remain.
func (s *scope) check(call *Call, at, left *int) Denial {
	if !s.allKeys {
		for _, k := range call.Keys {
			if !s.mayUse(call.Args[k.At], k.Access, left) {
				*at = k.At
				return DeniedKey
			}
		}
	}
	if !s.allChannels {
		for i := call.Channels[0]; i < call.Channels[1]; i++ {
			if !s.mayHear(call.Args[i], call.Patterns, left) {
				*at = i
				return DeniedChannel
			}
		}
	}
	return Allowed
}

// RunsAll says whether one of the selectors allows all commands of a category, in all databases.
func (r *Rights) RunsAll(category string) bool {
	bit := categoryBit(category)
	return slices.ContainsFunc(r.selectors, func(s *Selector) bool {
		return !s.databases.bound && !slices.ContainsFunc(s.table.all, func(c *Command) bool { return c.categories&bit != 0 && !s.allowed.has(c.id) })
	})
}

// ReadsAll says whether a command is allowed by a selector that allows all keys to be read, as SORT needs for keys that no argument names.
func (r *Rights) ReadsAll(c *Command, args [][]byte) bool {
	for _, s := range r.selectors {
		if s.readsAll() && s.mayRun(c, args) {
			return true
		}
	}
	return false
}

// MayHear reports whether a subscriber of a channel, or of a pattern of channels, may stay subscribed.
func (r *Rights) MayHear(channel []byte, isPattern bool) bool {
	left := value.MostCompared
	for _, s := range r.selectors {
		if s.mayHear(channel, isPattern, &left) {
			return true
		}
	}
	return false
}
