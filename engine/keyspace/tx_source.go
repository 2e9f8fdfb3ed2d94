package keyspace

import (
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/internal/invariants"
)

// source is where a transaction gets its data. It follows from the Mode, which also determines what a command may change:
//
//	source        lock       cold data             modes
//	fromResident  shared     is a miss             Reading, Trying
//	fromBlocking  exclusive  is loaded             Writing, Riding
//	fromView      none       is read from a view   Detached
//
// Code that depends on locks or on cold data tests the source. Code that depends on a command's effects tests the mode.
type source uint8

const (
	fromResident source = iota
	fromBlocking
	fromView // see txView
)

func (m Mode) source() source {
	switch m {
	case Writing, Riding:
		return fromBlocking
	case Detached:
		return fromView
	}
	return fromResident
}

// changeMode sets the mode for the next command.
func (tx *Tx) changeMode(mode Mode) {
	invariants.Check((mode == Detached) == (tx.source == fromView), "a transaction changes between a view and the front")
	tx.mode, tx.source, tx.endsAtChange = mode, mode.source(), mode == Trying
}

// mayWait reports whether the transaction may block on the store.
func (tx *Tx) mayWait() bool { return tx.source != fromResident }

// fetchEntry reports whether the front has an entry or tombstone for the key or node at l. If that is cold, a blocking
// transaction loads it, and a resident one records a miss.
func (tx *Tx) fetchEntry(l *front.Loc) bool {
	invariants.Check(tx.source != fromView, "a transaction on a view accesses the front")
	switch {
	case l.Known():
		return true
	case l.Final():
		return false
	case tx.source == fromResident:
		tx.recordMiss(miss{space: l.Space, key: l.Key})
		return false
	}
	if err := tx.load(l); err != nil {
		tx.fail(err)
		return false
	}
	return l.Known()
}

// lockCurrentState lets the transaction count or list the current keys, which a view does not preserve, until it calls
// unlockCurrentState. The other sources hold the lock already.
func (tx *Tx) lockCurrentState() {
	if tx.source == fromView {
		tx.ks.applyWholeBacklog()
		tx.ks.mu.RLock()
	}
}

func (tx *Tx) unlockCurrentState() {
	if tx.source == fromView {
		tx.ks.mu.RUnlock()
	}
}

// missCollector receives the misses of a resident transaction, so that they can be fetched together. It is the ColdSet of a read, the
// missList of a trial, or the Speculation of a running script.
type missCollector interface {
	// collect is called under the shared lock. It must not retain the key of m.
	collect(ks *Keyspace, m miss)
	// endsCommand reports whether the collector is full, and the command should therefore end.
	endsCommand() bool
}

// recordMiss marks a resident transaction as Cold, and passes the key or node to its collector.
func (tx *Tx) recordMiss(m miss) {
	invariants.Check(tx.source == fromResident, "a transaction that may wait records a miss")
	tx.cold = true
	if tx.collector != nil {
		tx.collector.collect(tx.ks, m)
		tx.endIfCollectorIsFull()
	}
}

func (tx *Tx) endIfCollectorIsFull() {
	if tx.collector != nil && tx.collector.endsCommand() {
		panic(commandEnd{})
	}
}

func (s *ColdSet) collect(ks *Keyspace, m miss) {
	if s.Len() < maxFillsPerCall {
		ks.addIfColdLocked(s, m)
	}
}

func (*ColdSet) endsCommand() bool { return false }

// missList has the misses of one trial. It holds at most maxFillsPerCall.
type missList []miss

func (l *missList) collect(_ *Keyspace, m miss) { *l = append(*l, m.clone()) }

func (l *missList) endsCommand() bool { return len(*l) >= maxFillsPerCall }
