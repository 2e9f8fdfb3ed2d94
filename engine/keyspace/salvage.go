package keyspace

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// Salvage copies the readable part of a damaged checkpoint to another store. It is for a keyspace that has applied
// nothing since it was opened, and that no other goroutine uses.
//
// A first walk finds the lost records, and the large collections that they make incomplete. A second one copies the
// rest, and counts it for the new checkpoint's state.
type Salvage struct {
	ks     *Keyspace
	view   *store.View
	dbs    map[uint32]int // by namespace number
	sieve  *store.Sieve
	losses []store.Loss
	runs   []store.Loss // the losses of unknown keys
	large  map[collectionID]*salvagedCollection
	counts map[collectionID]int64 // of the nodes in each slot; the number is 0

	hollow, incomplete int // keys that lack nodes, none of which is unreadable

	olderRecords map[string][]byte // they replace lost ones; by stored key

	// see salvage_trace.go
	doubts      map[displacedKey]doubt // overrides runs
	spaceDoubts map[uint32]doubt       // the highest that a key of each namespace has had
	uncertain   []UncertainEntry
}

// salvagedCollection is a large collection whose root is readable.
type salvagedCollection struct {
	key     displacedKey
	nodes   int64 // that the root counts
	missing int64 // those that the walk has not met
	isTree  bool  // it cannot be used without all of them
	broken  bool
}

// LostKeys names one unreadable key, or some slots in which unknown keys are unreadable.
type LostKeys struct {
	DB               int
	Key              []byte // nil for slots
	FromSlot, ToSlot uint16 // inclusive
}

// NewSalvage reads the whole checkpoint. The result must be closed.
func (ks *Keyspace) NewSalvage() (*Salvage, error) {
	view, err := ks.store.View()
	if err != nil {
		return nil, err
	}
	s := &Salvage{ks: ks, view: view, dbs: map[uint32]int{}, large: map[collectionID]*salvagedCollection{}, counts: map[collectionID]int64{},
		olderRecords: map[string][]byte{}, doubts: map[displacedKey]doubt{}, spaceDoubts: map[uint32]doubt{}}
	for db, sp := range ks.mu.dbs {
		s.dbs[sp.Number] = db
	}
	if s.sieve, err = view.NewSieve(); err == nil {
		err = s.walk(s.noteRecord, s.noteLoss)
	}
	if err != nil {
		return nil, errors.Join(err, view.Close())
	}
	for id, c := range s.large {
		nodes := store.InRun(id.space, id.slot, id.number<<value.NodeBits, (id.number+1)<<value.NodeBits)
		if c.broken = c.missing != 0 && slices.ContainsFunc(s.losses, func(l store.Loss) bool { return l.Overlaps(nodes) }); c.broken {
			s.setDoubt(c.key, lost)
		} else if c.missing > 0 {
			s.noteMissingNodes(id, c)
		}
	}
	return s, nil
}

// noteMissingNodes classifies a collection that lacks nodes although none is unreadable.
func (s *Salvage) noteMissingNodes(id collectionID, c *salvagedCollection) {
	db := s.dbs[c.key.space]
	counter, count := nodeCounter(s.ks.mu.dbs[db].Nodes, id.slot), s.counts[collectionID{space: id.space, slot: id.slot}]
	switch {
	case s.ks.SlotsOf(db).hidden(Slot([]byte(c.key.key))): // it is being imported or removed
	case s.ks.HasImported() && c.missing == c.nodes && isHollow(c.nodes, counter, count):
		s.hollow++
	case c.isTree:
		c.broken = true
		s.incomplete++
		s.setDoubt(c.key, lost)
	}
}

// Hollow returns the number of hollow keys, which are no damage. WriteRest keeps them.
func (s *Salvage) Hollow() int { return s.hollow }

// LacksNodes reports whether keys are lost because some of their nodes do not exist. Losses does not include those.
func (s *Salvage) LacksNodes() bool { return s.incomplete > 0 }

// walk is store.View.Salvage, and also visits the records in lost runs that the sieve finds.
func (s *Salvage) walk(record func(stored, value []byte) error, onLoss func(store.Loss) error) error {
	return s.view.Salvage(record, func(l store.Loss) error {
		if err := onLoss(l); err != nil || l.Single {
			return err
		}
		return s.sieve.Walk(l, record, onLoss)
	})
}

// Close releases the checkpoint.
func (s *Salvage) Close() error { return s.view.Close() }

// Losses returns the unreadable runs of records. It is empty if the checkpoint is intact.
func (s *Salvage) Losses() []store.Loss { return s.losses }

func (s *Salvage) noteLoss(l store.Loss) error {
	s.losses = append(s.losses, l)
	if !l.Single {
		s.runs = append(s.runs, l)
	} else if p, key, ok := store.SplitKey(l.From); ok && p.Namespace&store.Nodes == 0 {
		s.setDoubt(displacedKey{p.Namespace, string(key)}, lost)
	}
	return nil
}

func (s *Salvage) noteRecord(stored, record []byte) error {
	p, key, ok := store.SplitKey(stored)
	if !ok {
		return nil
	}
	if p.Namespace&store.Nodes != 0 {
		s.counts[collectionID{space: p.Namespace, slot: p.Slot}]++
		if c := s.large[collectionOfNode(p)]; c != nil {
			c.missing--
		}
		return nil
	}
	it, err := decodeRecord(record)
	if db, known := s.dbs[p.Namespace]; err == nil && known && it.Enc == value.Large {
		number, nodes, _ := collection.Nodes(it.Value)
		at := s.ks.mu.placements.lookup(s.ks.mu.dbs[db], p.Slot, key)
		s.large[collectionID{at.nodes.Number, at.slot, number}] = &salvagedCollection{
			key: displacedKey{p.Namespace, string(key)}, nodes: int64(nodes), missing: int64(nodes), isTree: !it.Kind.IsWhole(),
		}
	}
	return err
}

func collectionOfNode(p store.Position) collectionID {
	return collectionID{p.Namespace, p.Slot, p.Hash >> value.NodeBits}
}

// Lost lists the lost keys by database and name, and then the slots in which keys may be lost. It omits notes.
func (s *Salvage) Lost() (list []LostKeys) {
	for k, d := range s.doubts {
		if db, known := s.dbs[k.space]; d == lost && known && db < Databases {
			list = append(list, LostKeys{DB: db, Key: []byte(k.key)})
		}
	}
	slices.SortFunc(list, func(a, b LostKeys) int { return cmp.Or(cmp.Compare(a.DB, b.DB), bytes.Compare(a.Key, b.Key)) })
	for _, l := range s.runs {
		for db, sp := range s.ks.mu.dbs[:Databases] {
			if sp.Len() == 0 || !l.Overlaps(store.InNamespace(sp.Number)) {
				continue
			}
			slots := LostKeys{DB: db, ToSlot: front.Slots - 1}
			for !l.Overlaps(store.InSlot(sp.Number, slots.FromSlot)) && slots.FromSlot < slots.ToSlot {
				slots.FromSlot++
			}
			for !l.Overlaps(store.InSlot(sp.Number, slots.ToSlot)) && slots.FromSlot < slots.ToSlot {
				slots.ToSlot--
			}
			list = append(list, slots)
		}
	}
	return list
}

// TakeOlder replaces the keys that are lost by name with their values in an earlier checkpoint of the shard, and
// returns how many that has. It does not take large collections.
func (s *Salvage) TakeOlder(earlier *store.View) (taken int, err error) {
	for _, l := range s.losses {
		p, key, ok := store.SplitKey(l.From)
		if !ok || !l.Single || p.Namespace&store.Nodes != 0 {
			continue
		}
		record, found, err := earlier.Get(p, key, nil)
		if err != nil {
			return taken, err
		}
		if it, err := decodeRecord(record); found && err == nil && it.Enc != value.Large {
			s.olderRecords[string(l.From)] = record
			s.setDoubt(displacedKey{p.Namespace, string(key)}, older)
			taken++
		}
	}
	return taken, nil
}

// Complete writes the whole checkpoint to r, with the lost records from another copy at the same index.
func (s *Salvage) Complete(r *store.Replacement, same *store.View) error {
	m, _ := s.view.Meta()
	if err := s.view.Salvage(r.Add, func(l store.Loss) error { return same.RecordsIn(l, r.Add) }); err != nil {
		return err
	}
	return r.Finish(m)
}

var errDamageChanged = errors.New("other records are unreadable than a moment ago: the disk may be failing; copy the data directory to another disk, and repair the copy")

// WriteRest writes the checkpoint without its lost keys to r.
func (s *Salvage) WriteRest(r *store.Replacement) error {
	w := salvageWriter{Salvage: s, to: r, state: s.ks.captureStateLocked(), counts: map[uint32][]uint32{}, roots: map[displacedKey]bool{}}
	clear(w.state.keysWithTTL[:])
	clear(w.state.keysWithFieldTTLs[:])
	pending := s.losses
	err := s.walk(w.add, func(l store.Loss) error {
		if len(pending) == 0 || !bytes.Equal(pending[0].From, l.From) || !bytes.Equal(pending[0].To, l.To) {
			return errDamageChanged
		}
		pending = pending[1:]
		if record := s.olderRecords[string(l.From)]; record != nil && l.Single {
			return w.add(l.From, record)
		}
		return nil
	})
	if err == nil && len(pending) > 0 {
		err = errDamageChanged
	}
	if err != nil {
		return err
	}
	w.state.placements = maps.Clone(w.state.placements)
	maps.DeleteFunc(w.state.placements, func(k displacedKey, _ placement) bool { return !w.roots[k] })
	var spaces []*front.Space
	var counts [][]uint32
	for _, sp := range s.ks.mu.dbs {
		spaces, counts = append(spaces, sp, sp.Nodes), append(counts, w.counts[sp.Number], w.counts[sp.Nodes.Number])
	}
	m, _ := s.view.Meta()
	m.State = w.state.encode(spaces, counts)
	return r.Finish(m)
}

// salvageWriter copies and counts the records that WriteRest keeps.
type salvageWriter struct {
	*Salvage
	to     *store.Replacement
	state  checkpointState
	counts map[uint32][]uint32   // records per slot, by namespace number
	roots  map[displacedKey]bool // the large collections that are kept
}

func (w *salvageWriter) add(stored, record []byte) error {
	p, key, ok := store.SplitKey(stored)
	if !ok {
		return w.to.Add(stored, record)
	}
	if p.Namespace&store.Nodes != 0 {
		// The nodes of a slot that is being imported may precede their root.
		if c := w.large[collectionOfNode(p)]; c == nil && !w.ks.SlotsOf(w.dbs[p.Namespace&^store.Nodes]).hidden(p.Slot) || c != nil && c.broken {
			return nil
		}
	} else if db, known := w.dbs[p.Namespace]; known {
		it, err := decodeRecord(record)
		if err != nil {
			return fmt.Errorf("key %q: %w", key, err)
		}
		if it.Enc == value.Large {
			k := displacedKey{p.Namespace, string(key)}
			if w.doubts[k] == lost {
				return nil
			}
			w.roots[k] = true
		}
		if it.Expire != 0 {
			w.state.keysWithTTL[db]++
		}
		if value.HasDeadlines(it.Kind, it.Enc, len(it.Value)) {
			w.state.keysWithFieldTTLs[db]++
		}
	}
	if w.counts[p.Namespace] == nil {
		w.counts[p.Namespace] = make([]uint32, front.Slots)
	}
	w.counts[p.Namespace][p.Slot]++
	return w.to.Add(stored, record)
}
