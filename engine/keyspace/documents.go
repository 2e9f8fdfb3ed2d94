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
)

// indexedDocuments tells document.Indexes when a document has changed. A read gives the document's key a token, and a change of that
// key, in any database, takes it away.
type indexedDocuments struct {
	indexes document.Indexes
	inUse   atomic.Bool
	tokens  [256]atomic.Pointer[documentToken] // by the hash of the key
}

type documentToken struct{ keyHash uint64 }

func (d *indexedDocuments) slotOf(key []byte) (slot *atomic.Pointer[documentToken], keyHash uint64) {
	keyHash = xxh3.Hash(key)
	return &d.tokens[keyHash%uint64(len(d.tokens))], keyHash
}

func (d *indexedDocuments) keyChanged(key []byte) {
	if !d.inUse.Load() {
		return
	}
	slot, keyHash := d.slotOf(key)
	if token := slot.Load(); token != nil && token.keyHash == keyHash {
		slot.Store(nil)
	}
}

// documentContext identifies a document until it changes. The fields behind key cover changes that name no key.
type documentContext struct {
	token     *documentToken
	key       string
	space     uint32
	resets    uint64
	ownership *Ownership
}

// IndexDocument lets a read on an event loop use indexes for doc, which it has opened from the entry e. As with Directories,
// other commands cannot.
func (tx *Tx) IndexDocument(doc *document.Tree, db int, key []byte, e Entry) {
	if tx.mode != Reading || tx.called || e.Enc != value.Large && len(e.Value) < minIndexedDocument || len(key) > maxIndexedKey {
		return
	}
	ks, d := tx.ks, &tx.ks.documents
	slot, keyHash := d.slotOf(key)
	token := slot.Load()
	if token == nil || token.keyHash != keyHash {
		token = &documentToken{keyHash}
		d.inUse.Store(true)
		slot.Store(token)
	}
	context := documentContext{token, string(key), ks.mu.dbs[db].Number, ks.Anew(), ks.Ownership()}
	doc.UseIndexes(&d.indexes, document.Version{Number: keyHash, Context: context}, directoryLimit(ks.budget.Load()))
}
