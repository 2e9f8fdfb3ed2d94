package keyspace

import (
	"errors"
	"time"
)

// Capture is a view of the state between two commands of a log entry, for one read that runs later.
type Capture struct{ tx Tx }

// CaptureLocked opens the view that DetachWith would, but copies nothing in advance and never waits for cold keys. Expired keys
// count as absent. The caller is applying an entry, must later call Run or Close, and must not change o.Keys until then.
func (ks *Keyspace) CaptureLocked(o DetachOptions) (c *Capture, err error) {
	c = &Capture{}
	tx := &c.tx
	tx.Begin(ks, Detached, o.DB, Moment(o.Now, o.Importer), o.Seed)
	tx.noTouch = o.NoTouch
	if o.ListsKeys {
		tx.scanView, err = ks.newKeyViewLocked(o.DB)
		return c, err
	}
	if tx.fullView, err = ks.newFullViewLocked(false); err != nil {
		return c, err
	}
	tx.fullView.cold.declared = o.Keys
	if !o.Whole && len(o.Keys) <= maxKeyViews {
		tx.fullView.walk.LimitToSlots(ks.slotsWithLocked(o.Keys))
	}
	return c, nil
}

// slotsWithLocked returns the slots that hold the keys, their notes and their nodes.
func (ks *Keyspace) slotsWithLocked(keys []Key) (slots []uint16) {
	for _, k := range keys {
		slot := Slot(k.Key)
		slots = append(slots, slot)
		if at := ks.mu.placements.lookup(ks.mu.dbs[k.DB], slot, k.Key); at.slot != slot {
			slots = append(slots, at.slot)
		}
	}
	return slots
}

// Run runs the read without the lock, and closes the view. onDiskWait is DetachOptions.OnDiskWait.
func (c *Capture) Run(onDiskWait func(time.Duration), run func(tx *Tx)) error {
	tx := &c.tx
	tx.diskTimer = diskTimer{&tx.ks.fills, onDiskWait}
	tx.Guard(func() { run(tx) })
	return errors.Join(tx.err, c.Close())
}

// Close releases the view. It takes the exclusive lock.
func (c *Capture) Close() error { return c.tx.closeViews() }

// AnyLargeLocked is AnyLarge for a caller that holds the lock.
func (ks *Keyspace) AnyLargeLocked(keys []Key) bool { return ks.anyLargeLocked(keys, false) }
