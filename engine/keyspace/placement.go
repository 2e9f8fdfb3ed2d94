package keyspace

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// The nodes of a large collection are normally stored in the database and slot of its key. RENAME and MOVE take
// constant time by moving only the root. The collection is then displaced, and a table in the replicated state records
// where its nodes are.
//
// Two operations treat a range of nodes as a unit, so they first relocate displaced collections, which costs as much as
// a COPY. FLUSHDB relocates those whose nodes are in the flushed database, and a slot migration relocates all. A shard
// that has taken part in a migration never displaces a collection. RENAME and MOVE then copy its nodes.

// placement is where the nodes of a large collection are stored.
type placement struct {
	nodes *front.Space
	slot  uint16
}

// displacedKey names the key of a displaced collection. Namespace numbers, unlike database numbers, are not affected by SWAPDB.
type displacedKey struct {
	space uint32
	key   string
}

// placements is the table of displaced collections. A table is never modified, so views and checkpoints may keep it without the lock.
type placements map[displacedKey]placement

const (
	// displacingLevel is the feature level from which RENAME and MOVE displace collections.
	displacingLevel = 4

	// displacingSmallerLevel is the one from which they also displace collections below alwaysDisplacedBytes.
	displacingSmallerLevel = 15

	// The table is copied for each change, and is part of every checkpoint. So a collection below alwaysDisplacedBytes is copied instead,
	// unless it has bytesPerPlacement for each entry that the table would have. Any collection is copied if its new key is longer than
	// maxDisplacedKey bytes, or if maxDisplaced collections are displaced already.
	alwaysDisplacedBytes = 1 << 20
	bytesPerPlacement    = 8 << 10
	maxDisplacedKey      = 1 << 10
	maxDisplaced         = 4096

	// relocateBytes is the amount of data after which one migration step stops relocating.
	relocateBytes = 64 << 20
	relocateStep  = 64 // nodes that are read at a time
)

// ErrRelocating is returned by a migration step that must be retried, because renamed large collections are still being
// copied into their slots.
var ErrRelocating = errors.New("large keys that were renamed are being copied into their slots")

// lookup returns where the nodes of the large collection at a key are stored.
func (t placements) lookup(keys *front.Space, slot uint16, key []byte) placement {
	if len(t) > 0 {
		if p, displaced := t[displacedKey{keys.Number, string(key)}]; displaced {
			return p
		}
	}
	return placement{keys.Nodes, slot}
}

// sortedKeys returns the table's keys in an order that is the same on all replicas.
func (t placements) sortedKeys() []displacedKey {
	return slices.SortedFunc(maps.Keys(t), func(a, b displacedKey) int { return cmp.Or(cmp.Compare(a.space, b.space), cmp.Compare(a.key, b.key)) })
}

// setPlacementLocked records where the nodes of the large collection under a key are stored.
func (ks *Keyspace) setPlacementLocked(keys *front.Space, slot uint16, key []byte, p placement) {
	if ks.mu.placements.lookup(keys, slot, key) == p {
		return
	}
	next := make(placements, len(ks.mu.placements)+1)
	maps.Copy(next, ks.mu.placements)
	if k := (displacedKey{keys.Number, string(key)}); p == (placement{keys.Nodes, slot}) {
		delete(next, k)
	} else {
		next[k] = p
	}
	ks.setPlacementsLocked(next)
}

// nodeSpacesOf returns the namespaces that hold the nodes of the keys in some namespaces, each once.
func (t placements) nodeSpacesOf(keys []*front.Space) (nodes []*front.Space) {
	isWanted := map[uint32]bool{}
	for _, sp := range keys {
		nodes, isWanted[sp.Number] = append(nodes, sp.Nodes), true
	}
	for k, p := range t {
		if isWanted[k.space] && !slices.Contains(nodes, p.nodes) {
			nodes = append(nodes, p.nodes)
		}
	}
	return nodes
}

// slotBits has a bit for each slot.
type slotBits [front.Slots / 64]uint64

func (b *slotBits) has(slot uint16) bool { return b[slot/64]>>(slot%64)&1 != 0 }

// setPlacementsLocked replaces the table.
func (ks *Keyspace) setPlacementsLocked(table placements) {
	ks.mu.placements, ks.mu.displacedSlots = table, slotBits{}
	for k := range table {
		slot := Slot([]byte(k.key))
		ks.mu.displacedSlots[slot/64] |= 1 << (slot % 64)
	}
}

// takePlacementLocked returns the placement of the large collection at l, whose root is about to be removed, and
// deletes it from the table.
func (ks *Keyspace) takePlacementLocked(l *front.Loc) placement {
	p := ks.mu.placements.lookup(l.Space, l.Slot, l.Key)
	ks.setPlacementLocked(l.Space, l.Slot, l.Key, placement{l.Space.Nodes, l.Slot})
	return p
}

// AnyDisplaced reports whether any large collection is displaced, without applying the backlog.
func (ks *Keyspace) AnyDisplaced() bool {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	return len(ks.mu.placements) > 0
}

// canKeepNodes reports whether the large collection at l, which has the given root, can be moved to another key without
// copying its nodes.
func (tx *Tx) canKeepNodes(l *front.Loc, root []byte, toDB int, to []byte) bool {
	ks := tx.ks
	if ks.mu.placements.lookup(l.Space, l.Slot, l.Key) == (placement{ks.mu.dbs[toDB].Nodes, Slot(to)}) {
		return true
	}
	_, _, size := collection.Nodes(root)
	entries := len(ks.mu.placements)
	if _, displaced := ks.mu.placements[displacedKey{l.Space.Number, string(l.Key)}]; !displaced {
		entries++
	}
	isWorthAnEntry := size >= alwaysDisplacedBytes || tx.level >= displacingSmallerLevel && size >= int64(entries)*bytesPerPlacement
	hasMigrated := ks.Ownership() != nil || len(ks.mu.migrations) > 0
	return tx.level >= displacingLevel && isWorthAnEntry && len(to) <= maxDisplacedKey && entries <= maxDisplaced && !hasMigrated
}

// findDisplaced loads the root of a displaced collection, even if its TTL has expired. If ok is false, the transaction
// has failed.
func (tx *Tx) findDisplaced(k displacedKey) (l front.Loc, ok bool) {
	ks, key := tx.ks, []byte(k.key)
	l = ks.front.Find(ks.spaceLocked(k.space), Slot(key), ks.hash(key), key)
	if tx.ensureLoaded(&l); tx.err != nil {
		return l, false
	}
	if !l.Known() || ks.front.Item(&l).Enc != value.Large {
		tx.fail(fmt.Errorf("%w: the key %q has no large collection", ErrState, key))
		return l, false
	}
	return l, true
}

// spaceLocked returns the namespace of keys with this number, or nil.
func (ks *Keyspace) spaceLocked(number uint32) *front.Space {
	for _, sp := range ks.mu.dbs {
		if sp.Number == number {
			return sp
		}
	}
	return nil
}

// relocate copies the nodes of a displaced collection to the slot of its key, and returns their size. Clients see no change.
func (tx *Tx) relocate(k displacedKey) (size int64) {
	ks := tx.ks
	l, ok := tx.findDisplaced(k)
	if !ok {
		return 0
	}
	if ks.mu.lastCollection == maxCollection {
		tx.fail(errNumbersUsedUp)
		return 0
	}
	ks.mu.lastCollection++
	it := ks.front.Item(&l)
	number, _, size := collection.Nodes(it.Value)
	it.Value = collection.WithNumber(it.Value, ks.mu.lastCollection)
	tx.copyNodes(ks.mu.placements[k], number, placement{l.Space.Nodes, l.Slot}, ks.mu.lastCollection)
	if l, ok = tx.findDisplaced(k); !ok {
		return 0
	}
	ks.abandonNodesLocked(&l)
	tx.putEntry(&l, it, ks.front.Recency(&l))
	return size
}

// copyNodes copies all nodes of one collection to another that has none.
func (tx *Tx) copyNodes(from placement, fromNumber uint64, to placement, toNumber uint64) {
	f, end := tx.ks.front, (fromNumber+1)<<value.NodeBits
	for hash := fromNumber << value.NodeBits; tx.err == nil; {
		list, next, err := tx.readRange(func() *front.Space { return from.nodes }, from.slot, hash, relocateStep, relocateStep, true)
		if err != nil {
			tx.fail(err)
			return
		}
		for _, s := range list {
			if s.absent || s.position.Slot != from.slot || s.position.Hash >= end {
				continue
			}
			copyHash := toNumber<<value.NodeBits | s.position.Hash&(1<<value.NodeBits-1)
			l := f.Find(to.nodes, to.slot, copyHash, front.AppendNodeKey(nil, to.slot, copyHash))
			tx.putEntry(&l, front.Item{Value: s.entry.Value}, tx.freshUse())
		}
		if next.Slot != from.slot || next.Hash >= end {
			return
		}
		hash = next.Hash
	}
}

// relocateSome relocates displaced collections up to about relocateBytes, and reports whether any are left.
func (tx *Tx) relocateSome() (more bool) {
	size := int64(0)
	for _, k := range tx.ks.mu.placements.sortedKeys() {
		if size >= relocateBytes || tx.err != nil {
			return true
		}
		size += tx.relocate(k)
	}
	return false
}

// resolveDisplaced ends all displacements that involve a namespace that is about to be dropped. It deletes the
// displaced collections of that namespace's keys, and relocates the collections of other keys out of it.
func (tx *Tx) resolveDisplaced(keys *front.Space) {
	table := tx.ks.mu.placements
	for _, k := range table.sortedKeys() {
		if k.space == keys.Number {
			tx.abandonDisplaced(k)
		} else if table[k].nodes == keys.Nodes {
			tx.relocate(k)
		}
	}
}

// abandonDisplaced deletes the nodes of a displaced collection whose key is about to be flushed.
func (tx *Tx) abandonDisplaced(k displacedKey) {
	if l, ok := tx.findDisplaced(k); ok {
		tx.ks.abandonNodesLocked(&l)
	}
}

// FlushAll removes every key of every database.
func (tx *Tx) FlushAll() {
	tx.beforeWrite()
	for db := range Databases {
		tx.resolveEmptiness(db) // before the first change, because it may let readers in
	}
	for _, k := range tx.ks.mu.placements.sortedKeys() { // first, so that Flush does not relocate any
		tx.abandonDisplaced(k)
	}
	hadData := false
	for db := range Databases {
		hadData = tx.flush(db) || hadData
	}
	if !hadData {
		tx.notifyEmptyFlush()
	}
}

// append encodes the table for a checkpoint, as uvarints: the number of entries, then for each the namespace of its key, the key's length
// and bytes, the namespace of keys that its nodes belong to, and their slot.
func (t placements) append(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(len(t)))
	for _, k := range t.sortedKeys() {
		b = appendBytes(binary.AppendUvarint(b, uint64(k.space)), []byte(k.key))
		b = appendNumbers(b, uint64(t[k].nodes.Number&^store.Nodes), uint64(t[k].slot))
	}
	return b
}

// decodePlacements decodes the output of placements.append. The namespaces must have been decoded already.
func (ks *Keyspace) decodePlacements(state *stateReader) error {
	r := recordReader{state.b, true}
	table := placements{}
	for n := r.number(); n > 0 && r.ok; n-- {
		keys, key := ks.spaceLocked(uint32(r.number())), r.bytes()
		owner, slot := ks.spaceLocked(uint32(r.number())), r.slot()
		if r.ok = r.ok && keys != nil && owner != nil; r.ok {
			table[displacedKey{keys.Number, string(key)}] = placement{owner.Nodes, slot}
		}
	}
	if !r.ok {
		return fmt.Errorf("%w: bad placements of large collections", ErrState)
	}
	ks.setPlacementsLocked(table)
	state.b = r.b
	return nil
}
