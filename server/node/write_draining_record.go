package node

import (
	"encoding/binary"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
)

// A replica keeps its starts of draining in raft.db. Otherwise each restart would take the grown size for a new start.
// The record has a varint for each database, and one for the disk.

var keyDrainStarts = []byte("DrainStarts")

const (
	// drainSaveInterval limits the writes of a shard that keeps reaching and leaving a limit.
	drainSaveInterval = 10 * time.Second
	// diskMeasureTime is how long after a restart the disk may seem to have room although it has none.
	diskMeasureTime = time.Minute
)

// drainRecord is the state of the record. Only observeDraining uses it once the shard has opened.
type drainRecord struct {
	saved      [keyspace.Databases + 1]int64
	savedAt    time.Time
	openedAt   time.Time
	lastIndex  uint64 // of the log when the shard opened
	isOutdated bool   // a start has been adopted since the last write
}

// start returns the i-th start of the record.
func (d *draining) start(i int) *drainStart {
	if i == keyspace.Databases {
		return &d.disk.drainStart
	}
	return &d.databases[i]
}

// restoreDraining loads the starts. An unreadable record counts as empty, and scrubbing reports it.
func (sh *Shard) restoreDraining(lastIndex uint64) {
	r := &sh.draining.record
	r.openedAt, r.lastIndex = time.Now(), lastIndex
	b, _ := sh.Node.data.stable.Group(sh.ID).Get(keyDrainStarts)
	for i := range r.saved {
		bytes, n := binary.Varint(b)
		if n <= 0 {
			return
		}
		r.saved[i], b = bytes, b[n:]
		sh.draining.start(i).bytes.Store(bytes)
		sh.draining.start(i).restored.Store(bytes != 0)
	}
}

// verifyRestoredDraining lets the restored starts be reset, as soon as the sizes that they bound are known.
func (sh *Shard) verifyRestoredDraining() {
	d := &sh.draining
	if sh.Engine.AppliedIndex() < d.record.lastIndex || sh.Engine.Behind() {
		return
	}
	for db := range d.databases {
		if !d.databases[db].restored.Load() {
			continue
		}
		if sh.isWithinLimit(db) || sh.IsDatabaseFull(db) {
			d.databases[db].restored.Store(false)
		}
	}
	if d.disk.restored.Load() && time.Since(d.record.openedAt) > diskMeasureTime {
		d.disk.restored.Store(false)
	}
}

// saveDraining writes the starts if they have changed. Only a new, adopted or clearly higher start is written immediately.
func (sh *Shard) saveDraining() {
	r := &sh.draining.record
	starts, urgent := r.saved, r.isOutdated
	r.isOutdated = false
	for i, saved := range r.saved {
		starts[i] = sh.draining.start(i).bytes.Load()
		if i == keyspace.Databases && starts[i] != 0 {
			starts[i] += sh.draining.disk.held.Load()
		}
		urgent = urgent || starts[i] > saved+saved/32 // half of the smallest headroom
	}
	if starts == r.saved || !urgent && time.Since(r.savedAt) < drainSaveInterval {
		return
	}
	var b []byte
	for _, bytes := range starts {
		b = binary.AppendVarint(b, bytes)
	}
	r.saved, r.savedAt = starts, time.Now()
	if err := sh.Node.data.stable.Group(sh.ID).Set(keyDrainStarts, b); err != nil {
		sh.Node.log.Warn("cannot record the size at which a full shard began to drain", "shard", sh.ID, "error", err)
	}
}
