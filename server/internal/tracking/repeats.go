package tracking

import (
	"time"

	"github.com/larder-db/larder/internal/lock"
)

// A follower may apply a change before the leader does. A client of the follower that reacts to the invalidation
// immediately may then get the old value from the leader. A follower therefore repeats each invalidation after
// repeatDelay.

const (
	repeatDelay = time.Second
	maxRepeats  = 1 << 16 // beyond this, all client caches are flushed
)

// repeats holds the invalidations to send a second time.
type repeats struct {
	lock.Leaf
	list []repeatedKey // at most maxRepeats
	// If list overflows, all caches are flushed at due. last is when the latest dropped repeat would have been sent.
	due, last time.Time
}

type repeatedKey struct {
	db  int
	key string
	at  time.Time
}

// RepeatLater schedules the second invalidation of a key.
func (t *Table) RepeatLater(db int, key []byte, now time.Time) {
	r, at := &t.repeats, now.Add(repeatDelay)
	r.Lock()
	defer r.Unlock()
	if len(r.list) < maxRepeats {
		r.list = append(r.list, repeatedKey{db, string(key), at})
		return
	}
	r.last = at
	if r.due.IsZero() {
		r.due = at
	}
}

// SendRepeats sends the second invalidations that are due.
func (t *Table) SendRepeats(now time.Time) {
	due, lost := t.repeats.takeDue(now)
	if lost {
		t.InvalidateAll()
		return
	}
	for _, e := range due {
		t.Invalidate(0, e.db, []byte(e.key), 0)
	}
}

// takeDue removes the repeats that are due, and reports whether a dropped one is.
func (r *repeats) takeDue(now time.Time) (due []repeatedKey, lost bool) {
	r.Lock()
	defer r.Unlock()
	n := 0
	for n < len(r.list) && now.After(r.list[n].at) {
		n++
	}
	due, r.list = r.list[:n], r.list[n:]
	if r.due.IsZero() || !now.After(r.due) {
		return due, false
	}
	r.due = r.last
	if !now.Before(r.last) {
		r.due = time.Time{}
	}
	return due, true
}
