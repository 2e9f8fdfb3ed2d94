package history

import (
	"fmt"
	"slices"
	"time"
)

// held is the state of a lock. As with other keys that end, it is not known to the moment when its time is over.
type held struct {
	owner       string // Missing: it is free
	token       int64  // 0: nobody has been told yet
	last        int64  // the greatest that was told
	early, late time.Duration
}

func freeLock(last int64) held {
	return held{owner: Missing, last: last, early: forever, late: forever}
}

func (l held) String() string {
	if l.owner == Missing {
		return "free"
	}
	return fmt.Sprintf("%s with %d until %v … %v", l.owner, l.token, l.early, l.late)
}

// stepLock returns the states in which a lock may be after an operation.
func stepLock(l held, o *Op) (next []held) {
	before, after := o.around(l.early, l.late)
	if before {
		next = append(next, l.after(o)...)
	}
	if after && l.owner != Missing {
		next = append(next, freeLock(l.last).after(o)...)
	}
	return next
}

// after is the state after an operation that finds this one; none if it answers otherwise.
func (l held) after(o *Op) []held {
	switch o.Name {
	case "lock", "lock-wait":
		return l.taken(o)
	case "holder":
		if o.Outcome != OK || o.Out[2] == l.owner && o.Out[0] == "0" {
			return []held{l}
		}
	case "unlock", "break":
		if l.owner != Missing && (o.Name == "break" || o.In[0] == l.owner) {
			if o.answered("1") {
				return []held{freeLock(l.last)}
			}
		} else if o.answered("0") {
			return []held{l}
		}
	}
	return nil
}

// taken is the state after a lock was asked for.
func (l held) taken(o *Op) []held {
	mine := held{o.In[0], 0, l.last, o.early, o.late}
	switch {
	case o.Outcome == Unknown && l.owner == o.In[0]:
		mine.token = l.token
		return []held{mine}
	case o.Outcome == Unknown && l.owner != Missing:
		return []held{l}
	case o.Outcome == Unknown:
		return []held{mine}
	case o.toldFree():
		return []held{l}
	case o.Out[0] == "0":
		if o.Out[2] == l.owner && l.owner != o.In[0] && l.owner != Missing {
			return []held{l}
		}
		return nil
	}
	mine.token = balance(o.Out[0])
	mine.last = max(l.last, mine.token)
	renewed := l.owner == o.In[0]
	switch {
	case o.Out[2] != o.In[0], !renewed && l.owner != Missing: // another has it
		return nil
	case renewed && l.token != 0 && mine.token != l.token: // nobody else can have had it
		return nil
	case (!renewed || l.token == 0) && mine.token <= l.last && !o.loose:
		return nil
	}
	return []held{mine}
}

// toldFree says that a client has waited for a lock in vain, and was told that nobody has it. That tells little of the lock: it may have come
// free at that moment, or its state could not be read.
func (o *Op) toldFree() bool {
	return o.Name == "lock-wait" && o.Outcome == OK && o.Out[0] == "0" && o.Out[2] == Missing
}

// taken says that the operation has got a lock, or the right to build a value.
func (o *Op) taken() bool {
	switch {
	case o.Outcome != OK:
		return false
	case o.Kind == Lock:
		return o.Name != "holder" && len(o.Out) == 3 && o.Out[0] != "0"
	}
	return o.Kind == Cached && len(o.Out) == 4 && o.Out[2] != "0"
}

// backwards: a token belongs to one owner, and who takes a lock later has a greater one.
func backwards(ops []*Op) (found []string) {
	for i, a := range ops {
		for _, b := range ops[:i] {
			if !a.taken() || !b.taken() || a.loose || b.loose {
				continue
			}
			one, other := balance(b.Out[0]), balance(a.Out[0])
			switch {
			case one == other && a.In[0] != b.In[0]:
				found = append(found, fmt.Sprintf("%s and %s have the same token", b, a))
			case one > other && b.Return < a.Call, one < other && a.Return < b.Call:
				found = append(found, fmt.Sprintf("tokens go back: %s, %s", b, a))
			}
		}
	}
	return found
}

const (
	// mostInVain is how many clients may wait in vain, one after the other, for what nobody has. One may: it was too late by a moment.
	mostInVain = 2
	// mostOvertaken is how many others, one after the other, may get a lock before one who waits already.
	mostOvertaken = 3
)

// overtaken: who waits for a lock is served before those who come later.
func overtaken(ops []*Op, q *quiet) (found []string) {
	for _, w := range ops {
		if w.Name != "lock-wait" || w.Outcome != OK || w.taken() {
			continue
		}
		// The request was queued for cachePatience, at some time between its call and its return. Only what all such times have in common
		// counts. A request that was sent in the first third may have arrived earlier.
		n, last, end := 0, max(w.Call+cachePatience/3, w.Return-cachePatience), min(w.Return, w.Call+cachePatience)
		for _, o := range ops {
			if o.Name == "lock-wait" && o.taken() && o.Call > last && o.Return < end {
				n, last = n+1, o.Return
			}
		}
		if n > mostOvertaken && q.calm(w.Call, w.Return) {
			found = append(found, fmt.Sprintf("%s has waited in vain, and %d who came later were served", w, n))
		}
	}
	return found
}

// forNothing: nobody waits for what nobody has. vain tells who did.
func forNothing(ops []*Op, q *quiet, vain func(o *Op) bool) (found []string) {
	var waits []*Op
	for _, o := range ops {
		if vain(o) {
			waits = append(waits, o)
		}
	}
	for i, first := range waits {
		n, last := 1, first
		for _, o := range waits[i+1:] {
			if o.Call < last.Return {
				continue
			}
			if n, last = n+1, o; n > mostInVain {
				break
			}
		}
		served := slices.ContainsFunc(ops, func(o *Op) bool { return o.taken() && o.Call < last.Return && o.Return > first.Call })
		if n > mostInVain && !served && q.calm(first.Call, last.Return) {
			return append(found, fmt.Sprintf("%d clients have waited in vain, one after the other, for what nobody has; the last: %s", n, last))
		}
	}
	return found
}
