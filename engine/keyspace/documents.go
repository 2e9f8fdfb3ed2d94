package keyspace

import (
	"sync/atomic"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/document"
)

const (
	// minIndexedDocument is the size in bytes below which a walk through a JSON document is cheap.
	minIndexedDocument = 4 << 10
	// maxIndexedKey limits the keys that the indexes keep, in bytes.
	maxIndexedKey = 1 << 10
	// indexedWritesLevel is the feature level from which logged commands use the indexes of documents, which changes their work.
	indexedWritesLevel = 15
)

// indexedDocuments holds the indexes of recently used JSON documents. A change of a key, in any database, discards those of that key.
type indexedDocuments struct {
	inUse atomic.Bool
	slots [256]atomic.Pointer[indexedDocument] // by the hash of the key
}

// indexedDocument has the indexes of one document. The fields behind key cover changes that name no key.
type indexedDocument struct {
	indexes   *document.Indexes
	keyHash   uint64
	key       string
	space     uint32
	resets    uint64
	ownership *Ownership
}

func (d *indexedDocuments) slotOf(key []byte) (slot *atomic.Pointer[indexedDocument], keyHash uint64) {
	keyHash = xxh3.Hash(key)
	return &d.slots[keyHash%uint64(len(d.slots))], keyHash
}

func (d *indexedDocuments) keyChanged(key []byte) {
	if !d.inUse.Load() {
		return
	}
	slot, keyHash := d.slotOf(key)
	if x := slot.Load(); x != nil && x.keyHash == keyHash {
		slot.Store(nil)
	}
}

// limit discards the indexes of documents until the others take at most limit bytes.
func (d *indexedDocuments) limit(limit int64) {
	for i := range d.slots {
		x := d.slots[i].Load()
		if x == nil {
			continue
		}
		if size := x.indexes.Size(); size > limit {
			d.slots[i].CompareAndSwap(x, nil)
		} else {
			limit -= size
		}
	}
}

// makeRoomForIndex implements document.Indexes.MakeRoom.
func (ks *Keyspace) makeRoomForIndex(size int64) bool {
	rest := directoryLimit(ks.budget.Load()) - size
	if rest >= 0 {
		ks.documents.limit(rest)
	}
	return rest >= 0
}

// IndexDocument lets the command use indexes for doc, which it has opened from the entry e. A script cannot, because it is charged for
// the pieces that it reads. For a logged command, the decision depends only on the entry and the state.
func (tx *Tx) IndexDocument(doc *document.Tree, db int, key []byte, e Entry) {
	isSplit := e.Enc == value.Large
	switch {
	case tx.called, tx.source == fromView, len(key) > maxIndexedKey:
		return
	case tx.mode == Writing && (tx.level < indexedWritesLevel || !isSplit): // a write replaces a document that is in one piece
		return
	case !isSplit && len(e.Value) < minIndexedDocument:
		return
	}
	ks := tx.ks
	slot, _ := ks.documents.slotOf(key)
	if x := slot.Load(); x != nil && x.key == string(key) && x.space == ks.mu.dbs[db].Number && x.resets == ks.Anew() && x.ownership == ks.Ownership() {
		doc.UseIndexes(x.indexes)
		return
	}
	indexes := &document.Indexes{MakeRoom: ks.makeRoomForIndex}
	tx.KeepDocumentIndexes(db, key, indexes)
	doc.UseIndexes(indexes)
}

// KeepDocumentIndexes records the indexes of the document at key, until that changes. indexes may be nil.
func (tx *Tx) KeepDocumentIndexes(db int, key []byte, indexes *document.Indexes) {
	if indexes == nil {
		return
	}
	ks := tx.ks
	slot, keyHash := ks.documents.slotOf(key)
	if !ks.documents.inUse.Load() {
		ks.documents.inUse.Store(true)
	}
	slot.Store(&indexedDocument{indexes, keyHash, string(key), ks.mu.dbs[db].Number, ks.Anew(), ks.Ownership()})
}
