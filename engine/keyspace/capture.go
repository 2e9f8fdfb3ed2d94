package keyspace

import (
	"errors"
	"time"
)

// Capture is a view of the state between two commands of a log entry, for one read that runs later.
type Capture struct {
	ks      *Keyspace
	options DetachOptions
	keys    *scanView // if options.ListsKeys is set
	view    *fullView // otherwise
}

// CaptureLocked opens the view that DetachWith would, but copies nothing in advance and never waits for cold keys. Expired keys
// count as absent. With o.Whole, the view also serves the commands that list or count keys. The caller is applying an entry, must
// later call Close, and must not change o.Keys until then. While the budget of views is exhausted, only the read of a few named keys
// gets one.
func (ks *Keyspace) CaptureLocked(o DetachOptions) (c *Capture, err error) {
	hasFewKeys := !o.ListsKeys && !o.Whole && len(o.Keys) <= maxKeyViews
	if !hasFewKeys && ks.viewBudget.IsExhausted() {
		return nil, ErrViewLimit
	}
	c = &Capture{ks: ks, options: o}
	if o.ListsKeys {
		c.keys, err = ks.newKeyViewLocked(o.DB)
		return c, err
	}
	c.view, err = ks.newFullViewLocked(false)
	switch {
	case err != nil:
	case o.Whole:
		c.view.listing = ks.newListingLocked()
	case hasFewKeys:
		c.view.walk.LimitToSlots(ks.slotsWithLocked(o.Keys))
	}
	return c, err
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

// ErrLongRead ends a brief run of a Capture that needs more nodes than an event loop would visit.
var ErrLongRead = errors.New("the read needs more effort")

// SetPace sets DetachOptions.Pace for the following runs.
func (c *Capture) SetPace(pace func()) { c.options.Pace = pace }

// Run runs the read without the lock. It may be called again, except for a view with ListsKeys. stop and onDiskWait are those of
// DetachOptions.
func (c *Capture) Run(brief bool, stop func() error, onDiskWait func(time.Duration), run func(tx *Tx)) error {
	tx, o := &Tx{}, &c.options
	tx.Begin(c.ks, Detached, o.DB, Moment(o.Now, o.Importer), o.Seed)
	tx.noTouch, tx.stop, tx.view.diskTimer = o.NoTouch, stop, diskTimer{&c.ks.fills, onDiskWait, &tx.recentWaits}
	tx.view.scan, tx.view.full = c.keys, c.view
	if c.view != nil {
		c.view.cold.declared, c.view.nodesLeft = o.Keys, nil
		if brief {
			c.view.nodesLeft = new(maxReadingNodes)
		}
	}
	tx.setPace(o.Pace)
	defer tx.EndCommand()
	tx.Guard(func() { run(tx) })
	return tx.err
}

// Close releases the view. It takes the exclusive lock.
func (c *Capture) Close() error {
	if c.keys != nil {
		return c.keys.close()
	}
	return c.view.close()
}
