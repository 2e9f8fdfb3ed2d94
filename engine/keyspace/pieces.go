package keyspace

import (
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
)

// A long string has no node for a piece that was never written, and only the store knows which cold pieces exist. A sparse bitmap
// would take a lookup for each of its thousands of holes. So after a few of them, a transaction that may wait lists the string's
// stored pieces with one range read.
//
// A list only proves that a piece without an entry in the front is absent. That stays true in a view, and until the end of a
// log entry; see bypassCache.

const (
	// holesBeforeListing is the number of lookups of absent pieces after which a string's pieces are listed.
	holesBeforeListing = 4
	// maxListedPieces bounds the memory of a transaction's lists. Each string counts as piecesPerString more.
	maxListedPieces = 1 << 18
	piecesPerString = 16
)

// pieceLists has what a transaction has learned about the holes of long strings.
type pieceLists struct {
	byString map[collectionID]pieceList
	weight   int
}

type pieceList struct {
	holes    int
	isListed bool
	hashes   []uint64 // of the stored pieces, in order
}

// headScanner is a store or a view of it.
type headScanner interface {
	ScanHeads(bounds store.Range, fn func(p store.Position, key []byte, head store.Head) (more bool)) error
}

func collectionAt(p store.Position) collectionID {
	return collectionID{p.Namespace, p.Slot, p.Hash >> value.NodeBits}
}

// excludes reports whether the store is known to have no node at p.
func (l *pieceLists) excludes(p store.Position) bool {
	if l.byString == nil {
		return false
	}
	list := l.byString[collectionAt(p)]
	_, found := slices.BinarySearch(list.hashes, p.Hash)
	return list.isListed && !found
}

// noteHole records that a lookup has found no piece at p, and reports whether the string's pieces should be listed now.
func (l *pieceLists) noteHole(p store.Position) bool {
	list, known := l.byString[collectionAt(p)]
	if !known {
		if l.byString == nil || l.weight >= maxListedPieces {
			*l = pieceLists{byString: map[collectionID]pieceList{}}
		}
		l.weight += piecesPerString
	}
	list.holes++
	l.byString[collectionAt(p)] = list
	return list.holes == holesBeforeListing
}

// list reads the positions of the pieces of the string that has a hole at p. After an error, or if there are too many, they are
// looked up one by one.
func (l *pieceLists) list(source headScanner, p store.Position) {
	id := collectionAt(p)
	var hashes []uint64
	room := maxListedPieces - l.weight
	bounds := store.InRun(id.space, id.slot, id.number<<value.NodeBits, (id.number+1)<<value.NodeBits)
	err := source.ScanHeads(bounds, func(p store.Position, _ []byte, _ store.Head) bool {
		hashes = append(hashes, p.Hash)
		return len(hashes) < room
	})
	if err == nil && len(hashes) < room {
		l.byString[id] = pieceList{holes: holesBeforeListing, isListed: true, hashes: hashes}
		l.weight += len(hashes)
	}
}

// isKnownHole reports whether the node at l is cold, and missing from the list of its string.
func (tx *Tx) isKnownHole(l *front.Loc) bool {
	return !l.Known() && tx.pieces.excludes(storePosition(l))
}

// noteHole is called after a blocking transaction has looked up a piece in the store, and not found it.
func (tx *Tx) noteHole(p store.Position) {
	if tx.pieces.noteHole(p) {
		tx.readBatch(minUnlatchedReads, func() { tx.pieces.list(tx.ks.store, p) })
	}
}

// noteHole is Tx.noteHole for a view.
func (v *nodeView) noteHole(p store.Position) {
	if v.pieces.noteHole(p) {
		began := v.ks.fills.now()
		v.pieces.list(v.store, p)
		v.diskTimer.observe(began)
	}
}
