package recovery

import (
	"context"
	"fmt"
	"math"
	"strconv"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// Expiry times are absolute, so restored keys and hash fields may already have expired. On request, all expiry times
// are postponed by the time that has passed since the restored state.
//
// Each must be postponed exactly once, even if the restore is interrupted. The pass therefore visits the keys in
// storage order and records its progress in the shard's checkpoint index. The first index after the cut stands for slot
// assignment (restore_slots.go), and each later index for one slot of one database. Checkpoints are taken only between
// slots.

// expiriesPerEntry is the maximum number of expiry times that one entry postpones.
const expiriesPerEntry = 1000

// postponeExpiries adds Goal.Later to the expiry times of a shard's keys and hash fields. It skips those that had
// expired in the restored state, would overflow, or were handled by an interrupted run.
func (r *restoreJob) postponeExpiries(ctx context.Context, e *engine.Engine, shard uint32) error {
	later := r.id.Goal.Later
	if later == 0 {
		return nil
	}
	done, term, _, _, _ := e.Durable()
	first := r.id.Goal.Cuts[shard].Index + slotAssignmentEntries + 1
	last := first + keyspace.Databases*keyspace.SlotCount
	if done >= last {
		return nil
	}
	rank, now, at := e.Keys().Order(), e.Clock(), done
	b, n, size := &engine.Batch{}, 0, 0
	flush := func() error {
		if n == 0 {
			return nil
		}
		entry := b.Seal(engine.Header{Clock: now})
		if err := e.Apply(at, term, entry, nil); err != nil {
			return err
		}
		size += len(entry)
		b, n = &engine.Batch{}, 0
		return nil
	}
	// neither expired nor too large to postpone
	moves := func(deadline, last int64) bool {
		return deadline >= now && deadline <= last-later-max(e.Keys().ClockOffset(), 0)
	}
	move := func(db int, words ...[]byte) error {
		b.AddWrite(command.Lookup(words[0]), db, words)
		if n++; n == expiriesPerEntry {
			return flush()
		}
		return ctx.Err()
	}
	keyEnds, fieldEnds, one := []byte("PEXPIREAT"), []byte("HPEXPIREAT"), []byte("1")
	err := e.Keys().Each(func(tx *keyspace.Tx, db int, key []byte, x keyspace.Entry) error {
		index := first + uint64(rank[db])*keyspace.SlotCount + uint64(keyspace.Slot(key))
		fields := value.FirstDeadline(x.Kind, x.Enc, x.Value) != 0
		if index <= done || x.Expire == 0 && !fields || x.Expire != 0 && x.Expire < now {
			return nil // already postponed, no expiry, or expired
		}
		if index > at {
			if err := flush(); err != nil {
				return err
			}
			if size >= backup.CheckpointLogBytes || backup.NeedsCheckpoint(e) {
				if err := backup.CheckpointAt(e, backup.Position{Index: at, Term: term}); err != nil {
					return err
				}
				size = 0
			}
			at = index
		}
		if x.Expire != 0 && moves(x.Expire, math.MaxInt64) {
			if err := move(db, keyEnds, key, strconv.AppendInt(nil, tx.Date(x.Expire)+later, 10)); err != nil {
				return err
			}
		}
		if !fields {
			return nil
		}
		for f := range tx.Hash(db, key).Fields() { // the fields as of the start of the pass
			if f.Deadline == 0 || !moves(f.Deadline, collection.LastDeadline) {
				continue
			}
			if err := move(db, fieldEnds, key, strconv.AppendInt(nil, tx.Date(f.Deadline)+later, 10), []byte("FIELDS"), one, f.Name); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil {
		err = flush()
	}
	if err != nil {
		return fmt.Errorf("postpone expiry times: %w", err)
	}
	return backup.CheckpointAt(e, backup.Position{Index: last, Term: term})
}
