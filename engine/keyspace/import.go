package keyspace

import (
	"errors"
	"fmt"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// ErrGap is returned if an import entry arrives before its predecessor has been applied.
var ErrGap = errors.New("entries of the import are missing")

// ImportHead identifies one entry of a slot import.
type ImportHead struct {
	Migration, Attempt uint64
	Entry              uint64 // sequence number within the attempt, from 1; entries apply once, in order
	Seed               uint64 // the source's hash seed
}

// removeStep is the number of nodes of deleted collections that one import entry removes.
const removeStep = 4096

// Import stores records from a SlotExport in importing slots. An entry that has been applied already is skipped. left
// is the number of deleted collections whose nodes later entries must still remove.
//
// Import adds an offset to the collection numbers in the records, so that they exceed all numbers that this shard had
// assigned when the import began. Collections of other slots and databases may get the same numbers. Collections created later get
// higher ones.
func (tx *Tx) Import(h ImportHead, records []byte) (left int, err error) {
	tx.beforeWrite()
	m, err := tx.ks.registerAttemptLocked(h.Migration, h.Attempt)
	switch {
	case err != nil:
		return 0, err
	case h.Seed != tx.ks.mu.seed:
		return 0, ErrSeed
	case m.importAttempt != h.Attempt:
		return 0, fmt.Errorf("%w: no import was begun", ErrSlotState)
	case m.spoiled:
		return 0, ErrSpoiled
	case h.Entry <= m.appliedEntries:
		return len(m.pendingRemovals), nil
	case h.Entry != m.appliedEntries+1:
		return 0, fmt.Errorf("%w: %d came, %d comes next", ErrGap, h.Entry, m.appliedEntries+1)
	}
	o := tx.ks.Ownership()
	for r := (recordReader{records, true}); len(r.b) > 0; {
		s, err := r.next()
		if err != nil {
			return 0, err
		}
		if s.isDefinition() {
			continue
		}
		if t := o.Of(s.db); t.State(s.slot) != Importing || t.migration[s.slot] != h.Migration {
			return 0, fmt.Errorf("%w: slot %d is %v", ErrSlotState, s.slot, t.State(s.slot))
		}
		if max(s.hash>>value.NodeBits, s.number, s.collectionNumber())+m.numberOffset > maxCollection {
			return 0, fmt.Errorf("%w: %w", ErrImport, errNumbersUsedUp)
		}
	}
	for r := (recordReader{records, true}); len(r.b) > 0 && tx.err == nil; {
		s, _ := r.next()
		tx.importRecord(m, &s)
	}
	tx.notifyImported(m, records)
	m.appliedEntries, m.sealed = h.Entry, false
	tx.ks.mu.emptyingCursor = emptyingCursor{}
	for budget := removeStep; len(m.pendingRemovals) > 0 && tx.err == nil; {
		n, more := tx.removeNodes(m.pendingRemovals[0], budget)
		if more {
			break
		}
		budget -= n
		m.pendingRemovals = m.pendingRemovals[1:]
	}
	return len(m.pendingRemovals), nil
}

// collectionNumber returns the number of the large collection whose root the record holds, or 0 for any other record.
func (s *slotRecord) collectionNumber() uint64 {
	if s.kind != recordKey || s.item.Enc != value.Large {
		return 0
	}
	return collection.Number(s.item.Value)
}

// importRecord applies one validated record of migration m.
func (tx *Tx) importRecord(m *migration, s *slotRecord) {
	sp, f := tx.ks.mu.dbs[s.db], tx.ks.front
	switch s.kind {
	case recordKey:
		if n := s.collectionNumber(); n > 0 {
			s.item.Value = collection.WithNumber(s.item.Value, n+m.numberOffset)
			tx.ks.mu.lastCollection = max(tx.ks.mu.lastCollection, n+m.numberOffset)
		}
		tx.ks.mu.hasStreams = tx.ks.mu.hasStreams || s.item.Kind == value.Stream
		tx.ks.mu.maxKind = max(tx.ks.mu.maxKind, s.item.Kind)
		if collection.IsTimedSet(s.item.Kind, s.item.Enc, s.item.Value) {
			tx.StoresLater()
		}
		if s.db >= Databases {
			n := decodeNote(&s.item)
			tx.ks.mu.lastToken = max(tx.ks.mu.lastToken, n.Token)
			tx.ks.claims.noteStored(s.db-Databases, s.key, &n)
			if n.Kind == ImportedSoFar && !IsClaimName(s.key) {
				tx.ks.importCount.Add(1)
			}
			tx.ks.indexNote(s.db-Databases, s.key)
		}
		l := f.Find(sp, s.slot, tx.ks.hash(s.key), s.key)
		tx.putRaw(l, s.item, tx.ks.importRecencyLocked(&l, s.recency))
	case recordDeletedKey:
		tx.removeRaw(f.Find(sp, s.slot, tx.ks.hash(s.key), s.key))
		if s.db >= Databases {
			tx.ks.claims.noteStored(s.db-Databases, s.key, nil)
		}
		tx.ks.resetImportsIfEmptyLocked() // the key may have been the last progress note
	case recordNode, recordDeletedNode:
		hash := s.hash + m.numberOffset<<value.NodeBits
		tx.ks.mu.lastCollection = max(tx.ks.mu.lastCollection, hash>>value.NodeBits)
		l := f.Find(sp.Nodes, s.slot, hash, front.AppendNodeKey(nil, s.slot, hash))
		if s.kind == recordNode {
			tx.putRaw(l, s.item, tx.freshUse())
		} else {
			tx.removeRaw(l)
		}
	case recordLibrary:
		tx.importLibrary(s.library)
	case recordIndex:
		tx.importIndex(s.index)
	case recordFeed:
		tx.importFeed(m.id, s.feed)
	case recordTokenShift: // the tokens of the slots must keep increasing here
		tx.ks.mu.tokenShift = max(tx.ks.mu.tokenShift, s.tokenShift)
	case recordQueue:
		tx.ks.queues.stored.add(s.db)
	case recordDeletedCollection:
		m.pendingRemovals = append(m.pendingRemovals, deletedCollection{s.db, s.slot, s.number + m.numberOffset})
	}
}

// ensureLoaded synchronously loads the key or node at l if it is cold. The caller holds the exclusive lock.
func (tx *Tx) ensureLoaded(l *front.Loc) {
	if !l.Known() && !l.Final() {
		if err := tx.load(l); err != nil {
			tx.fail(err)
		}
	}
}

// putRaw stores a key or node without notifications, and without removing the nodes of the key's previous value.
func (tx *Tx) putRaw(l front.Loc, it front.Item, use uint32) {
	if tx.ensureLoaded(&l); tx.err != nil {
		return
	}
	tx.putEntry(&l, it, use)
}

// removeRaw removes a key or node if it exists, without notifications, and without removing the nodes of the key's
// value.
func (tx *Tx) removeRaw(l front.Loc) {
	if tx.ensureLoaded(&l); tx.err != nil || !l.Known() || tx.ks.front.Item(&l).Tombstone {
		return
	}
	tx.removeEntry(&l)
}

// removeNodes removes about limit nodes of a deleted collection. It returns the number removed, and whether more may
// remain.
func (tx *Tx) removeNodes(g deletedCollection, limit int) (n int, more bool) {
	end := (g.number + 1) << value.NodeBits
	for hash := g.number << value.NodeBits; ; {
		if n >= limit {
			return n, true
		}
		list, to, err := tx.readRange(func() *front.Space { return tx.ks.mu.dbs[g.db].Nodes }, g.slot, hash, limit-n, limit-n, false)
		if err != nil {
			tx.fail(err)
			return n, false
		}
		for _, s := range list {
			if s.position.Slot != g.slot || s.position.Hash >= end {
				return n, false
			}
			if !s.absent {
				tx.removeRaw(tx.ks.front.Find(tx.ks.mu.dbs[g.db].Nodes, g.slot, s.position.Hash, s.key))
				n++
			}
		}
		if to.Slot != g.slot || to.Hash >= end {
			return n, false
		}
		hash = to.Hash
	}
}
