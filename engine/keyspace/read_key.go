package keyspace

import "errors"

// Search indexes read single keys of IndexedDB on their own goroutines. Such a read counts as an access only if touch is
// set. At time 0, nothing has expired; at other times, expired keys and fields are absent.

// maxCopyAttempts limits the runs of CopyKey. Each run finds at least one cold node.
const maxCopyAttempts = 32

// keyCopier is the reusable state of CopyKey.
type keyCopier struct {
	tx      Tx
	cold    ColdSet
	buffers fillBuffers
}

// CopyKey calls run under the shared lock, so run must be brief, and copy the data that it needs. If run meets cold data,
// CopyKey loads that on the caller's goroutine and calls run again. ok is false if the key is too large for that, or
// does not stay in memory; ReadKey then succeeds. wait is used during a long log entry.
func (ks *Keyspace) CopyKey(key []byte, now int64, touch bool, wait Waiter, run func(tx *Tx)) (ok bool, err error) {
	if b := ks.backlog.Load(); b != nil {
		return false, nil
	}
	c, _ := ks.copiers.Get().(*keyCopier)
	if c == nil {
		c = &keyCopier{}
	}
	defer ks.copiers.Put(c)
	for range maxCopyAttempts {
		c.cold.entries, c.cold.keys = c.cold.entries[:0], c.cold.keys[:0]
		if err := ks.rLockWith(wait); err != nil {
			return false, err
		}
		c.tx.Begin(ks, Reading, IndexedDB, now, uint64(now))
		c.tx.noTouch, c.tx.collector = !touch, &c.cold
		c.tx.Guard(func() { run(&c.tx) })
		c.tx.EndCommand()
		if c.tx.cold && c.cold.Len() == 0 {
			ks.addIfColdLocked(&c.cold, miss{space: ks.mu.dbs[IndexedDB], key: key})
		}
		ks.mu.RUnlock()
		if !c.tx.cold || c.tx.err != nil || c.cold.Len() == 0 {
			return !c.tx.cold, c.tx.err
		}
		if err := ks.fillBatch(c.cold.entries, &c.buffers); err != nil {
			return false, err
		}
	}
	return false, nil
}

// ReadKey calls run without the lock, with a snapshot of the key.
func (ks *Keyspace) ReadKey(key []byte, now int64, touch bool, run func(tx *Tx)) (err error) {
	tx := &Tx{}
	tx.Begin(ks, Detached, IndexedDB, now, uint64(now))
	tx.noTouch = !touch
	defer func() { err = errors.Join(err, tx.closeViews()) }()
	if _, err := ks.copyKeys(tx, []Key{{IndexedDB, key}}, true); err != nil {
		return err
	}
	tx.view.declared = len(tx.view.copies)
	tx.Guard(func() { run(tx) })
	return tx.err
}
