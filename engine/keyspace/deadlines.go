package keyspace

import (
	"sync/atomic"

	"github.com/larder-db/larder/engine/front"
)

// ttlStats holds statistics on the resident keys of one database that have a TTL. Due and Survey collect them in passes
// over the front, and own the running sums. The atomic fields may be read at any time.
type ttlStats struct {
	passStart     int64   // Unix milliseconds
	ttlSum        float64 // sum of the TTLs, relative to passStart
	liveKeys      int64   // keys included in ttlSum
	expiredKeys   int64   // expired keys seen in this pass
	passCompleted bool    // at least one pass has been completed

	meanDeadline          atomic.Int64 // Unix milliseconds; 0 if unknown
	lastExpired, lastSeen atomic.Int64 // expired keys, and all keys with a TTL, in the last pass
}

// add counts a key if it has a TTL.
func (d *ttlStats) add(r *front.Record, now int64) {
	switch {
	case r.Tombstone || r.Expire == 0:
	case now > r.Expire:
		d.expiredKeys++
	default:
		if d.passStart == 0 {
			d.passStart = now
		}
		d.liveKeys++
		d.ttlSum += float64(r.Expire - d.passStart)
	}
}

// publish makes the running sums visible to readers: at the end of a pass, and also during the first pass. If endOfPass
// is set, it starts a new pass.
func (d *ttlStats) publish(endOfPass bool) {
	if endOfPass || !d.passCompleted {
		if d.liveKeys > 0 {
			d.meanDeadline.Store(d.passStart + int64(d.ttlSum/float64(d.liveKeys)))
		}
		d.lastExpired.Store(d.expiredKeys)
		d.lastSeen.Store(d.expiredKeys + d.liveKeys)
	}
	if endOfPass {
		d.passStart, d.ttlSum, d.liveKeys, d.expiredKeys, d.passCompleted = 0, 0, 0, 0, true
	}
}

const (
	// surveyDelay is how long after its deadline Survey examines an index record, in milliseconds. The leader has
	// usually deleted the key by then, and a checkpoint the record.
	surveyDelay   = 60_000
	surveyRecords = 128
)

// Survey updates the TTL statistics from about the given number of front segments per database, and lets checkpoints
// trim the expiry index. It takes the place of FindExpired on replicas that do not expire keys: followers, and leaders
// during an import. The two must not run concurrently.
func (ks *Keyspace) Survey(now int64, segments int) {
	search := indexSearch{ks: ks, limit: surveyRecords, pace: func() {}, survey: true}
	search.run(now - surveyDelay) // an unreadable key only keeps its record in the index
	for db := range min(ks.databasesWithTTL(), Databases) {
		for left, timed := segments, true; timed && left > 0; left -= surveyStep {
			timed = ks.surveyDB(db, now)
		}
	}
}
