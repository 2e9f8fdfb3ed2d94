package history

import (
	"fmt"
	"strings"
	"time"
)

// The states of CACHE.FETCH.
const (
	isFresh   = "fresh"
	isStale   = "stale"
	isAbsent  = "absent"
	isMissing = "missing"
)

// built is the state of a value that clients build.
type built struct {
	state string
	value string // Missing: there is none
	ends  bool   // a value that does so may be gone at any moment, and stays so; fleeting.go is about the moment
	grace bool   // then it is stale for a while
	token string // of who may store a value: nobody has written the key since it was given
	given time.Duration
}

var nothingBuilt = built{state: isMissing, value: Missing}

func (b built) String() string { return strings.TrimSpace(b.state + " " + b.value + " " + b.token) }

// stepBuilt returns the states in which the value may be after an operation.
func stepBuilt(b built, o *Op) (next []built) {
	next = b.after(o)
	if b.state == isFresh && b.grace {
		stale := b
		stale.state, stale.grace = isStale, false
		next = append(next, stale.after(o)...)
	}
	if b.ends {
		gone := nothingBuilt
		gone.token, gone.given = b.token, b.given
		next = append(next, gone.after(o)...)
	}
	return next
}

// after is the state after an operation that finds this one; none if it answers otherwise.
func (b built) after(o *Op) []built {
	plain := Missing // what other commands see
	if b.state == isFresh {
		plain = b.value
	}
	here := func(is bool, next built) []built {
		if is {
			return []built{next}
		}
		return nil
	}
	switch o.Name {
	case "get":
		return here(o.answered(plain), b)
	case "fetch", "fetch-wait":
		if o.inVainForValue() { // nobody has looked at the key then
			return []built{b}
		}
		is := o.Out[0] == b.state && o.Out[1] == b.value
		if o.taken() {
			b.token, b.given = o.Out[2], o.Return
		}
		return here(is, b)
	case "fill", "fill-none":
		if o.Outcome == OK && o.Out[0] == "0" { // a token may end for many reasons
			return []built{b}
		}
		if b.token == o.In[0] {
			return []built{filled(o)}
		}
		// A fill that got no answer may still be on its way through the log when another client gets the right to build. outdated checks its value.
		if o.Outcome == Unknown && b.token != "" && o.Call <= b.given {
			return []built{b, filled(o).past(b, o)}
		}
		return here(o.Outcome != OK, b)
	case "give-up":
		return []built{b}
	case "invalidate":
		if plain == Missing {
			return here(o.answered("0"), nothingBuilt.past(b, o))
		}
		return here(o.answered("1"), nothingBuilt.past(b, o))
	case "update":
		return here(o.answered("OK"), built{state: isFresh, value: o.In[0]}.past(b, o))
	}
	return nil
}

// filled is the state that a fill stores.
func filled(fill *Op) built {
	if fill.Name == "fill-none" {
		return built{state: isAbsent, value: Missing, ends: true}
	}
	return built{state: isFresh, value: fill.In[1], ends: true, grace: len(fill.In) > 3}
}

// past is the state after a write. What was sent before the right to build was given may have been on its way into the log then, and leaves
// it: whoever builds reads the data base later, so it finds the change that the write tells of (outdated).
func (b built) past(before built, write *Op) built {
	if write.Call <= before.given {
		b.token, b.given = before.token, before.given
	}
	return b
}

// inVainForValue says that a client has waited for a value that somebody else was to build, and that did not come in time.
func (o *Op) inVainForValue() bool {
	return o.Name == "fetch-wait" && o.Outcome == OK && o.Out[0] == isMissing && o.Out[2] == "0"
}

// version orders the values that a row of the data base has had.
func version(value string) int64 {
	_, number, _ := strings.Cut(value, "=")
	return balance(number) // the first one has no number
}

// outdated: what was read from the data base before a change is never answered once the key was deleted or written for that change.
func outdated(ops []*Op) (found []string) {
	changes := sent(ops, "invalidate", "update")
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
		by := changes[value]
		if by == nil && value != first(read.Key) {
			found = append(found, fmt.Sprintf("%s: nobody has written that", read))
		}
		if by != nil && by.Name == "update" && by.Outcome == Unknown { // it may come at any time
			continue
		}
		for _, change := range changes {
			if change.Outcome == OK && change.Return < read.Call && version(change.In[0]) > version(value) {
				found = append(found, fmt.Sprintf("%s: that was outdated, by %s", read, change))
				break
			}
		}
	}
	return found
}

// leaseLength is for how long others are kept from building, as an operation asks for it.
var leaseLength = time.Duration(balance(leaseTime)) * time.Millisecond

// ended is when the right to build a value was over for certain that an operation may have got.
func (o *Op) ended(ops []*Op) time.Duration {
	if o.Outcome == Unknown {
		return o.Return // its connection ended then
	}
	end := o.Return + leaseLength + clockMargin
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

// unbuilt tells which clients have waited in vain for a value while nobody can have been building it.
func unbuilt(ops []*Op) func(o *Op) bool {
	ends := map[*Op]time.Duration{}
	for _, o := range ops {
		if o.taken() || o.Outcome == Unknown && (o.Name == "fetch" || o.Name == "fetch-wait") {
			ends[o] = o.ended(ops)
		}
	}
	return func(o *Op) bool {
		if !o.inVainForValue() {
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

// builders: while one node leads, one client at a time has the right to build a value.
func builders(ops []*Op, q *quiet) (found []string) {
	var before *Op
	for _, o := range ops {
		if !o.taken() {
			continue
		}
		if before != nil && !mayFollow(ops, before, o) && !mayFollow(ops, o, before) && q.calm(before.Call, max(before.Return, o.Return)) {
			found = append(found, fmt.Sprintf("two build at the same time: %s, %s", before, o))
		}
		before = o
	}
	return found
}

// mayFollow says whether the right that a had may have been over when b got it.
func mayFollow(ops []*Op, a, b *Op) bool {
	if b.Return < a.Call {
		return false
	}
	if a.Disconnected > 0 && a.Disconnected <= b.Return || a.Call+leaseLength <= b.Return+clockMargin {
		return true
	}
	for _, o := range ops { // a write of any outcome ends it
		if !reads[o.Name] && o.Call <= b.Return && (o.Return >= a.Call || o.Outcome == Unknown) {
			return true
		}
	}
	return false
}
