package keyspace

import (
	"cmp"
	"errors"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// measureStep is the number of stored records that one step of a measurement reads, and the size of a sample.
const measureStep = 2048

// errAbandoned ends a measurement without a result.
var errAbandoned = errors.New("the measurement was abandoned")

// MeasureDatabase determines the size of a database from its stored keys and notes: from all of them if want is
// front.Counted, and otherwise from a sample. It reads a view of the last checkpoint, so a count is exact however the
// data changes meanwhile, except for front.Space.NoteGuess.
//
// proceed is called between bounded steps, and abandons the work by returning false. A checkpoint that is being
// committed, or a replacement of the store, abandons it too. The accuracy of the size then stays as it is.
func (ks *Keyspace) MeasureDatabase(db int, want front.Accuracy, proceed func() bool) (err error) {
	ks.RLock()
	spaces := []*front.Space{ks.mu.dbs[db], ks.mu.dbs[notesDB(db)]}
	m := measurement{stored: ks.stored.Load(), want: want, proceed: proceed}
	m.slots = m.stored.slots.Of(db)
	ks.RUnlock()
	if m.view, err = ks.store.View(); err == nil {
		err = errors.Join(m.measure(ks, spaces), m.view.Close())
	}
	if errors.Is(err, errAbandoned) || errors.Is(err, store.ErrReplacing) {
		return nil
	}
	return err
}

// measurement is one call of MeasureDatabase.
type measurement struct {
	view    *store.View
	stored  *StoredData // describes the view
	slots   *SlotTable  // of the database, in the view
	want    front.Accuracy
	proceed func() bool
}

// measure sets the sizes of namespaces of keys.
func (m *measurement) measure(ks *Keyspace, spaces []*front.Space) error {
	if meta, _ := m.view.Meta(); meta.Index != m.stored.Index {
		return errAbandoned
	}
	for _, sp := range spaces {
		stored := m.stored.growthOf(sp)
		ks.RLock()
		_, accuracy := sp.Size()
		futile := accuracy != front.Unmeasured && sp.Guesses() != stored.guesses
		ks.RUnlock()
		if futile {
			continue
		}
		bytes, keys, complete, err := m.sumKeys(sp)
		if err != nil {
			return err
		}
		ks.mu.Lock()
		if _, accuracy := sp.Size(); complete && sp.Guesses() == stored.guesses {
			sp.SetInitialSize(bytes-stored.bytes, front.Counted)
		} else if complete {
			sp.SetInitialSize(bytes-stored.bytes, front.Extrapolated)
		} else if accuracy != front.Counted {
			sp.SetInitialSize(bytes/keys*sp.Len()-sp.Growth(), front.Extrapolated)
		}
		ks.publishAndUnlock()
	}
	return nil
}

// sumKeys returns the size and the number of the stored keys of a namespace. complete is false if they are a sample.
func (m *measurement) sumKeys(sp *front.Space) (bytes, keys int64, complete bool, err error) {
	complete = true
	err = m.scan(store.InNamespace(sp.Number), func(p store.Position, key []byte, head store.Head) (more bool, err error) {
		if complete = m.want == front.Counted || keys < measureStep; !complete {
			return false, nil
		}
		it, size, err := decodeHead(head)
		keys, bytes = keys+1, bytes+front.DataBytes(len(key), size, it.Expire)
		if err == nil && it.Enc == value.Large && m.slots.State(p.Slot) != Importing {
			var nodes int64
			nodes, err = m.sumCollection(sp, p, key, head)
			bytes += nodes
		}
		return true, err
	})
	if complete && err == nil && m.slots.Any(Importing) {
		var nodes int64
		nodes, err = m.sumImportedNodes(sp.Nodes.Number)
		bytes += nodes
	}
	return bytes, keys, complete, err
}

// sumImportedNodes returns the size of the nodes in the slots that are being imported, whose collections may be incomplete.
// One seek skips any number of empty slots.
func (m *measurement) sumImportedNodes(namespace uint32) (bytes int64, err error) {
	for at := (store.Position{Namespace: namespace}); at.Slot < SlotCount && err == nil; at.Slot++ {
		if m.slots.State(at.Slot) != Importing {
			continue
		}
		found := false
		err = m.scan(store.InNamespace(namespace).From(at), func(p store.Position, _ []byte, _ store.Head) (more bool, err error) {
			at.Slot, found = p.Slot, p.Slot < SlotCount
			return false, nil
		})
		if err != nil || !found {
			break
		}
		if m.slots.State(at.Slot) == Importing {
			var nodes int64
			nodes, err = m.sumNodes(at, maxCollection)
			bytes += nodes
		}
	}
	return bytes, err
}

// sumCollection returns the size of the nodes of the large collection whose root is at p.
func (m *measurement) sumCollection(sp *front.Space, p store.Position, key []byte, head store.Head) (bytes int64, err error) {
	record := head.Bytes
	if !head.Complete() {
		if record, _, err = m.view.Get(p, key, nil); err != nil {
			return 0, err
		}
	}
	root, err := decodeRecord(record)
	if err != nil {
		return 0, err
	}
	number, nodes, size := collection.Nodes(root.Value)
	if !collection.SizeIsEstimate(root.Value) {
		return front.NodeDataBytes(nodes, size), nil
	}
	at := m.stored.placements.lookup(sp, p.Slot, key)
	return m.sumNodes(store.Position{Namespace: at.nodes.Number, Slot: at.slot, Hash: number << value.NodeBits}, number)
}

// sumNodes returns the size of the nodes in a slot, from a position up to the collection with the number last.
func (m *measurement) sumNodes(from store.Position, last uint64) (bytes int64, err error) {
	err = m.scan(store.InSlot(from.Namespace, from.Slot).From(from), func(p store.Position, _ []byte, head store.Head) (more bool, err error) {
		if p.Hash>>value.NodeBits > last {
			return false, nil
		}
		_, size, err := decodeHead(head)
		bytes += front.NodeDataBytes(1, int64(size))
		return true, err
	})
	return bytes, err
}

// scan calls visit for the records of a range, in bounded steps, until it returns false or an error.
func (m *measurement) scan(bounds store.Range, visit func(p store.Position, key []byte, head store.Head) (more bool, err error)) (err error) {
	for paused := true; paused; {
		if !m.proceed() {
			return errAbandoned
		}
		var last store.Position
		count := 0
		paused = false
		scanErr := m.view.ScanHeads(bounds, func(p store.Position, key []byte, head store.Head) (more bool) {
			if count++; count > measureStep && p != last { // keys whose hashes collide belong to one step
				bounds, paused = bounds.From(p), true
				return false
			}
			last = p
			more, err = visit(p, key, head)
			return more && err == nil
		})
		if err = cmp.Or(scanErr, err); err != nil {
			return err
		}
	}
	return nil
}
