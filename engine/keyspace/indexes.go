package keyspace

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
)

// The definitions of search indexes are part of a shard's state. The keyspace interprets only those of aliases.
// The contents of the indexes are not: each replica derives them from the notifications of its IndexListener.

// IndexedDB is the database that search indexes cover. Flushing it removes their definitions, as in Redis.
const IndexedDB = 0

// Limits on a shard's index definitions. Changing them would change the result of replaying a log.
const (
	MaxIndexes    = 1024
	MaxIndexBytes = 8 << 20 // of all names and specifications
)

// Errors of CreateIndex.
var (
	ErrIndexExists    = errors.New("the index exists")
	ErrTooManyIndexes = fmt.Errorf("there can be at most %d indexes, whose definitions take at most %d MB", MaxIndexes, MaxIndexBytes>>20)
)

// IndexDefinition is the name of a search index or alias, and its encoded specification.
type IndexDefinition struct{ Name, Spec string }

// IndexListener is notified of all changes that affect search indexes. Each call is made under the exclusive lock, with
// the index of the log entry that causes it. The listener must not block or retain a key. Entries that Reload replays
// cause no calls, because they restore the state that the listener already knows.
type IndexListener interface {
	// KeyChanged reports that a key of IndexedDB is about to change, or has changed. It is called only while there are
	// definitions.
	KeyChanged(entry uint64, key []byte)
	// SlotsChanged reports that the keys of some slots have changed through a migration, or that slots have become
	// visible or hidden. In the latter case, ranges may be empty.
	SlotsChanged(entry uint64, ranges []SlotRange)
	// DefinitionsChanged passes the new list of definitions.
	DefinitionsChanged(entry uint64, all []IndexDefinition)
	// AllChanged reports that any key may have changed. entry is Installed if the whole state has been replaced.
	AllChanged(entry uint64)
	// Rewound reports that the state has returned to the checkpoint at index, and that unreadable keys may have become
	// readable. The later entries will cause their notifications again.
	Rewound(index uint64)
}

// Installed takes the place of a log index in notifications about a state that has been installed from a snapshot.
const Installed = math.MaxUint64

// SetIndexListener sets the listener, and returns the current definitions. It must be called before the first entry is
// applied.
func (ks *Keyspace) SetIndexListener(l IndexListener) []IndexDefinition {
	ks.mu.Lock()
	defer ks.mu.Unlock()
	ks.mu.indexListener = l
	return ks.catalog().indexes
}

// Indexes returns the definitions, sorted by name. The caller must not modify the slice.
func (ks *Keyspace) Indexes() []IndexDefinition {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	return ks.catalog().indexes
}

// Index returns the specification of the named index, and whether it exists. The caller holds the lock.
func (tx *Tx) Index(name string) (spec string, exists bool) {
	i, exists := searchIndexes(tx.ks.catalog().indexes, name)
	if !exists {
		return "", false
	}
	return tx.ks.catalog().indexes[i].Spec, true
}

func searchIndexes(all []IndexDefinition, name string) (i int, found bool) {
	return slices.BinarySearchFunc(all, name, func(d IndexDefinition, name string) int { return cmp.Compare(d.Name, name) })
}

// CreateIndex adds a definition. It fails with ErrIndexExists or ErrTooManyIndexes.
func (tx *Tx) CreateIndex(d IndexDefinition) error {
	tx.beforeWrite()
	if _, exists := searchIndexes(tx.ks.catalog().indexes, d.Name); exists {
		return ErrIndexExists
	}
	return tx.ReplaceIndex(d)
}

// ReplaceIndex adds a definition, or replaces the one of that name. It fails with ErrTooManyIndexes.
func (tx *Tx) ReplaceIndex(d IndexDefinition) error {
	tx.beforeWrite()
	all := slices.Clone(tx.ks.catalog().indexes)
	if i, exists := searchIndexes(all, d.Name); exists {
		all[i] = d
	} else {
		all = slices.Insert(all, i, d)
	}
	size := 0
	for _, other := range all {
		size += len(other.Name) + len(other.Spec)
	}
	if len(all) > MaxIndexes || size > MaxIndexBytes {
		return ErrTooManyIndexes
	}
	tx.setIndexes(all)
	return nil
}

// DropIndex removes a definition and its aliases, and reports whether it existed.
func (tx *Tx) DropIndex(name string) bool {
	tx.beforeWrite()
	_, exists := searchIndexes(tx.ks.catalog().indexes, name)
	if exists {
		tx.setIndexes(slices.DeleteFunc(slices.Clone(tx.ks.catalog().indexes), func(d IndexDefinition) bool {
			_, index, isAlias := ParseAlias(d.Spec)
			return d.Name == name || isAlias && index == name
		}))
	}
	return exists
}

// An alias is a definition whose specification is a zero byte, the length of the alias as a uvarint, the alias, and the
// name of its index. It is thus stored, migrated and limited like an index, and cannot share its name with one.

// AliasDefinition returns the definition of an alias of an index.
func AliasDefinition(alias, index string) IndexDefinition {
	return IndexDefinition{Name: alias, Spec: string(binary.AppendUvarint([]byte{0}, uint64(len(alias)))) + alias + index}
}

// ParseAlias decodes the specification of an alias. ok is false for any other specification.
func ParseAlias(spec string) (alias, index string, ok bool) {
	if spec == "" || spec[0] != 0 {
		return "", "", false
	}
	length, n := binary.Uvarint([]byte(spec[1:min(len(spec), 1+binary.MaxVarintLen64)]))
	if n <= 0 || length > uint64(len(spec)-1-n) {
		return "", "", false
	}
	names := spec[1+n:]
	return names[:length], names[length:], true
}

// importIndex adds a definition that arrived with migrated slots, if the shard is new. Other shards have received the
// commands that create and drop indexes themselves.
func (tx *Tx) importIndex(d IndexDefinition) {
	if !tx.ks.SlotsOf(IndexedDB).OwnsAny() {
		_ = tx.CreateIndex(d) // the shard's own definitions take precedence
	}
}

// dropUnusedIndexes removes the definitions of a shard without slots when migration id begins to import. They may stem
// from an abandoned import, and the source sends the current ones.
func (tx *Tx) dropUnusedIndexes(id uint64) {
	t := tx.ks.SlotsOf(IndexedDB)
	if t.OwnsAny() || len(tx.ks.catalog().indexes) == 0 {
		return
	}
	for _, other := range t.migration {
		if other != id {
			return
		}
	}
	tx.setIndexes(nil)
}

// setIndexes replaces the definitions. Running exports have sent the old ones, and must restart.
func (tx *Tx) setIndexes(all []IndexDefinition) {
	tx.ks.changeCatalogLocked(func(c *catalog) { c.indexes = all })
	tx.ks.invalidateExports(DatabasesOf(IndexedDB))
	if l := tx.ks.indexListenerLocked(); l != nil {
		l.DefinitionsChanged(tx.index, all)
	}
}

// indexListenerLocked returns the listener to notify, or nil.
func (ks *Keyspace) indexListenerLocked() IndexListener {
	if ks.mu.replaying || ks.undo.redoing {
		return nil
	}
	return ks.mu.indexListener
}

// keyChanged reports a change of a key to the running exports, the feeds and the index listener.
func (tx *Tx) keyChanged(db int, key []byte) {
	tx.ks.trackKeyChange(db, key)
	tx.ks.documents.keyChanged(key)
	tx.traceWrite(db, key, false)
	if tx.feeds != nil {
		tx.feeds.keyChanged(db, key, tx.notify.streamChange != changesAnything)
	}
	if len(tx.ks.catalog().indexes) == 0 || db != IndexedDB {
		return
	}
	if l := tx.ks.indexListenerLocked(); l != nil {
		l.KeyChanged(tx.index, key)
	}
}

// appendIndexes encodes the definitions for a checkpoint: their number, then each name and specification, prefixed with
// its length.
func appendIndexes(b []byte, all []IndexDefinition) []byte {
	b = appendNumbers(b, uint64(len(all)))
	for _, d := range all {
		b = appendText(appendText(b, d.Name), d.Spec)
	}
	return b
}

// indexes decodes the output of appendIndexes.
func (r *stateReader) indexes() (all []IndexDefinition, err error) {
	for n := r.uvarint(); n > 0 && r.ok; n-- {
		d := IndexDefinition{Name: r.text(), Spec: r.text()}
		r.ok = r.ok && (len(all) == 0 || all[len(all)-1].Name < d.Name)
		all = append(all, d)
	}
	if !r.ok {
		return nil, fmt.Errorf("%w: bad index definitions", ErrState)
	}
	return all, nil
}
