package store

import (
	"bytes"
	"errors"
	"math/big"

	"github.com/cockroachdb/pebble/v2"
)

// Loss is a run of stored keys whose records cannot be read.
type Loss struct {
	From, To []byte // From is included, To is not
	Single   bool   // From is a record whose value is unreadable; otherwise it is unknown which records the run has
	Cause    error
}

// Contains reports whether the record of a key would be in the run.
func (l Loss) Contains(p Position, key []byte) bool {
	stored := appendRecordKey(nil, p, key)
	return bytes.Compare(l.From, stored) <= 0 && bytes.Compare(stored, l.To) < 0
}

// Overlaps reports whether the run and a range have a stored key in common.
func (l Loss) Overlaps(r Range) bool {
	return bytes.Compare(l.From, r.to) < 0 && bytes.Compare(r.from, l.To) < 0
}

// SplitKey returns the position and the key of a stored key. ok is false for a record of the deadline index.
func SplitKey(stored []byte) (p Position, key []byte, ok bool) {
	if stored[0] != kindKeys || !wellFormed(stored) {
		return p, nil, false
	}
	return decodePosition(stored), keyOf(stored), true
}

// RecordsIn is Records for the stored keys of a run that another store has lost.
func (v *View) RecordsIn(l Loss, fn func(stored, value []byte) error) error {
	return v.store.walk(v, Range{from: l.From, to: l.To}, fn)
}

// Salvage is Records for a damaged store. It passes the readable records to record, and the runs between them that are
// unreadable to lost, all in order. An error of either ends the walk and is returned.
func (v *View) Salvage(record func(stored, value []byte) error, lost func(Loss) error) error {
	w := salvageWalk{view: v, record: record, lost: lost, next: []byte{kindKeys}}
	for bytes.Compare(w.next, metaKey) < 0 {
		err := w.run()
		if w.err != nil {
			return w.err
		}
		if !errors.Is(err, ErrCorrupt) {
			return err
		}
		from := bytes.Clone(w.next)
		w.next = v.nextReadable(from)
		if err := lost(Loss{From: from, To: bytes.Clone(w.next), Cause: err}); err != nil {
			return err
		}
	}
	return nil
}

// salvageWalk is the state of Salvage.
type salvageWalk struct {
	view   *View
	record func(stored, value []byte) error
	lost   func(Loss) error
	next   []byte // the lowest stored key that has not been visited
	err    error  // of record or lost
}

// run walks from w.next until the end, or until a table cannot be read.
func (w *salvageWalk) run() (err error) {
	s := w.view.store
	defer s.recovered("read", &err)
	r, err := s.newReader(w.view, &pebble.IterOptions{LowerBound: bytes.Clone(w.next), UpperBound: metaKey})
	if err != nil {
		return err
	}
	defer r.close(&err)
	var b readBuffers
	for ok := r.it.First(); ok && w.err == nil; ok = r.it.Next() {
		w.next = append(append(w.next[:0], r.it.Key()...), 0)
		value, err := r.value(&b)
		switch err = s.noteDamage(err); {
		case err == nil:
			w.err = w.record(r.it.Key(), value)
		case errors.Is(err, ErrCorrupt):
			w.err = w.lost(Loss{From: bytes.Clone(r.it.Key()), To: bytes.Clone(w.next), Single: true, Cause: err})
		default:
			return err
		}
	}
	return nil
}

// nextReadable returns a stored key above from at which a seek succeeds, and just below which it fails. Pebble does not
// tell the bounds of a damaged block, so it searches for them: it doubles the distance, and then bisects.
func (v *View) nextReadable(from []byte) []byte {
	number := func(key []byte) *big.Int {
		padded := make([]byte, dueSize)
		copy(padded, key)
		return new(big.Int).SetBytes(padded)
	}
	key := func(n *big.Int) []byte { return n.FillBytes(make([]byte, dueSize)) }
	bad, good := number(from), number(metaKey)
	for step := big.NewInt(1); ; step.Lsh(step, 1) {
		probe := new(big.Int).Add(bad, step)
		if probe.Cmp(good) >= 0 {
			break
		}
		if v.canSeek(key(probe)) {
			good = probe
			break
		}
		bad = probe
	}
	for {
		middle := new(big.Int).Add(bad, good)
		if middle.Rsh(middle, 1).Cmp(bad) == 0 {
			break
		}
		if v.canSeek(key(middle)) {
			good = middle
		} else {
			bad = middle
		}
	}
	if found := key(good); bytes.Compare(found, metaKey) < 0 {
		return found
	}
	return bytes.Clone(metaKey)
}

// canSeek reports whether the tables can tell which record is the first from a stored key on.
func (v *View) canSeek(from []byte) bool {
	return func() (err error) {
		defer v.store.recovered("read", &err)
		r, err := v.store.newReader(v, &pebble.IterOptions{LowerBound: from, UpperBound: metaKey})
		if err != nil {
			return err
		}
		defer r.close(&err)
		r.it.First()
		return nil
	}() == nil
}
