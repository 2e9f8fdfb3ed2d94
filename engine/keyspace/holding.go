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

// holdingsTxPool recycles the transactions of Holdings. A Tx is large, and blocked clients may cause thousands of calls
// per second.
var holdingsTxPool = sync.Pool{New: func() any { return new(Tx) }}

// Holdings calls see with the type and length of each key, while holding the lock so that nothing can change. now is
// the current time in Unix milliseconds. If wait is set, it may block to load cold keys. Otherwise, if a key is cold or
// has a backlog, or during a long log entry, it returns false without calling see.
func (ks *Keyspace) Holdings(keys []Key, now int64, wait bool, see func(holdings []Holding)) (done bool, err error) {
	mode, unlock, err := ks.lockForInspection(keys, wait)
	if unlock == nil {
		return false, err
	}
	defer unlock()
	tx, _ := holdingsTxPool.Get().(*Tx)
	defer func() {
		*tx = Tx{}
		holdingsTxPool.Put(tx)
	}()
	tx.Begin(ks, mode, 0, now, 0)
	var room [1]Holding
	holdings := room[:0]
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

// lockForInspection blocks all changes until unlock is called, and returns the mode for a transaction that reads the
// keys. Without wait it takes the shared lock. With wait it loads the cold keys and then takes the exclusive lock.
// unlock is nil after an error, and if a caller without wait meets a long log entry.
func (ks *Keyspace) lockForInspection(keys []Key, wait bool) (mode Mode, unlock func(), err error) {
	if !wait {
		ks.mu.rLockDuringEntry()
		if ks.InLongEntry() {
			ks.mu.RUnlock()
			return Reading, nil, nil
		}
		return Reading, ks.mu.RUnlock, nil
	}
	if err := ks.Warm(keys); err != nil {
		return Reading, nil, err
	}
	ks.mu.Lock()
	return Riding, ks.mu.Unlock, nil
}
