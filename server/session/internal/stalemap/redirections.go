package stalemap

import (
	"slices"
	"time"
)

const (
	// reloadTime is how long a client may take to reload its map after MOVED.
	reloadTime = time.Second
	// maxStrikes is the number of redirections, reloadTime apart, after which any client that follows them has reloaded its map.
	// Some correct only the redirected slot at first.
	maxStrikes = 10
	// maxRedirectedSlots limits the slots that Redirections remembers.
	maxRedirectedSlots = 256
	// maxExaminations limits the inputs that are examined after a redirection, since most clients never need it.
	maxExaminations = 1024
)

// Redirections records the MOVED errors of one connection since its node has last gained or lost slots. The zero value has none.
type Redirections struct {
	ownChanges   uint32               // see Epoch
	slots        map[uint16]time.Time // when each was first redirected
	first        time.Time
	strikes      int // redirections that were at least reloadTime apart
	lastStrike   time.Time
	examinations int // that remain
	// shared is the redirection of the last strike, until the next pipeline begins.
	shared struct {
		slot   int
		master string
	}
}

// Add records that a command on slot is redirected to master. connected is the epoch at which the connection began.
//
// It returns the slot that the error may name. That is slot itself, except in one pipeline per reloadTime, whose redirections to one
// master all name the same slot: some clients reload their map only if the errors of a pipeline are equal.
func (r *Redirections) Add(slot int, master string, connected, epoch Epoch, now time.Time) (named int) {
	if connected.changes == epoch.changes { // the client's map is not outdated by anything that has happened since
		return slot
	}
	if r.slots == nil || r.ownChanges != epoch.ownChanges {
		*r = Redirections{ownChanges: epoch.ownChanges, slots: map[uint16]time.Time{}, first: now}
	}
	if _, known := r.slots[uint16(slot)]; !known && len(r.slots) < maxRedirectedSlots {
		r.slots[uint16(slot)] = now
	}
	if now.Sub(r.lastStrike) >= reloadTime {
		r.strikes++
		r.lastStrike = now
		r.shared.slot, r.shared.master = slot, master
	}
	r.examinations = maxExaminations
	if r.shared.master == master {
		return r.shared.slot
	}
	return slot
}

// BeginPipeline records that the following commands do not belong to the pipeline of the earlier ones.
func (r *Redirections) BeginPipeline() { r.shared.master = "" }

// Any reports whether the connection has a recent redirection.
func (r *Redirections) Any() bool { return r.slots != nil }

// Examines reports whether input that has just arrived should be passed to AreIgnored.
func (r *Redirections) Examines(epoch Epoch, now time.Time) bool {
	if r.examinations == 0 || r.ownChanges != epoch.ownChanges {
		*r = Redirections{}
		return false
	}
	if now.Sub(r.first) < reloadTime {
		return false
	}
	r.examinations--
	return true
}

// AreIgnored reports whether a client that sends commands on these slots of other nodes has failed to learn from its redirections.
func (r *Redirections) AreIgnored(foreignSlots []uint16, now time.Time) bool {
	return slices.ContainsFunc(foreignSlots, func(slot uint16) bool {
		at, known := r.slots[slot]
		return r.strikes >= maxStrikes || known && now.Sub(at) >= reloadTime
	})
}
