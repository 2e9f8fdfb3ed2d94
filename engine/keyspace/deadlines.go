package keyspace

import (
	"sync/atomic"

	"github.com/larder-db/larder/engine/front"
)

// deadlines are figures about a database's keys with a time to live, which the search for expired keys collects: of those in the
// front. The running sums belong to the search; the results of a pass may be read at any time.
type deadlines struct {
	since  int64   // when the pass began, milliseconds
	sum    float64 // of times to live as of then
	timed  int64   // keys in sum
	stale  int64   // keys whose time had come
	passed bool    // a pass has been finished

	mean          atomic.Int64 // the average deadline, milliseconds; 0: unknown
	expired, seen atomic.Int64 // stale keys of the last pass, and all keys that it looked at
}

// look adds a key.
func (d *deadlines) look(r *front.Record, now int64) {
	switch {
	case r.Tombstone || r.Expire == 0:
	case now > r.Expire:
		d.stale++
	default:
		if d.since == 0 {
			d.since = now
		}
		d.timed++
		d.sum += float64(r.Expire - d.since)
	}
}

// tell makes known what the pass under way has found, at its end or while there is nothing better.
func (d *deadlines) tell(over bool) {
	if over || !d.passed {
		if d.timed > 0 {
			d.mean.Store(d.since + int64(d.sum/float64(d.timed)))
		}
		d.expired.Store(d.stale)
		d.seen.Store(d.stale + d.timed)
	}
	if over {
		d.since, d.sum, d.timed, d.stale, d.passed = 0, 0, 0, 0, true
	}
}

// Survey looks at the deadlines in the next stretch of the front, segments segments long, where nobody calls Due: a replica
// that follows does not delete keys, nor does a leader while data is imported. One caller of the two at a time.
func (ks *Keyspace) Survey(now int64, segments int) {
	for db := range min(ks.searched(), Databases) {
		for left, timed := segments, true; timed && left > 0; left -= surveyStep {
			timed = ks.survey(db, now)
		}
	}
}
