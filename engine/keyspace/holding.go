package keyspace

import (
	"sync"

	"github.com/larder-db/larder/engine/value"
)

// Holding describes a key's value for clients that are blocked on the key.
type Holding struct {
	Kind value.Kind // value.None if the key does not exist or has expired
	Len  int        // number of elements of a list or sorted set
}

// inspection is the memory of one call of Holdings.
type inspection struct {
	tx   Tx
	room [1]Holding
}

// inspections recycles that memory. A Tx is large, and blocked clients may cause thousands of calls per second.
var inspections = sync.Pool{New: func() any { return new(inspection) }}

// Holdings calls see with the type and length of each key, while holding the lock so that nothing can change. now is
// the current time in Unix milliseconds. If wait is set, it may block to load cold keys. Otherwise, if a key is cold or
// has a backlog, or during a long log entry, it returns false without calling see. see must not retain its argument.
func (ks *Keyspace) Holdings(keys []Key, now int64, wait bool, see func(holdings []Holding)) (done bool, err error) {
	mode, locked, err := ks.lockForInspection(keys, wait)
	if !locked {
		return false, err
	}
	defer ks.unlockAfterInspection(mode)
	memory, _ := inspections.Get().(*inspection)
	tx := &memory.tx
	defer func() {
		*tx = Tx{pools: tx.pools}
		inspections.Put(memory)
	}()
	tx.Begin(ks, mode, 0, now, 0)
	holdings := memory.room[:0]
	for _, k := range keys {
		e, _ := tx.Peek(k.DB, k.Key)
		h := Holding{Kind: e.Kind}
		switch e.Kind {
		case value.List:
			h.Len = tx.List(k.DB, k.Key).Len()
		case value.ZSet:
			h.Len = tx.ZSet(k.DB, k.Key).Len()
		}
		holdings = append(holdings, h)
	}
	if tx.err != nil || tx.cold || ks.Behind(keys) {
		return false, tx.err
	}
	see(holdings)
	return true, nil
}

// lockForInspection blocks all changes until unlockAfterInspection, and returns the mode for a transaction that reads the
// keys. Without wait it takes the shared lock. With wait it loads the cold keys and then takes the exclusive lock.
// locked is false after an error, and if a caller without wait meets a long log entry.
func (ks *Keyspace) lockForInspection(keys []Key, wait bool) (mode Mode, locked bool, err error) {
	if !wait {
		ks.mu.rLockDuringEntry()
		if ks.InLongEntry() || ks.IsExposed() {
			ks.mu.RUnlock()
			return Reading, false, nil
		}
		return Reading, true, nil
	}
	if err := ks.Warm(keys); err != nil {
		return Reading, false, err
	}
	ks.lockUnexposed()
	return Riding, true, nil
}

// unlockAfterInspection releases the lock of lockForInspection, given the mode that it has returned.
func (ks *Keyspace) unlockAfterInspection(mode Mode) {
	if mode == Reading {
		ks.mu.RUnlock()
	} else {
		ks.mu.Unlock()
	}
}
