package command

import (
	"iter"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// Thresholds are the limits up to which OBJECT ENCODING reports a compact encoding: the values of
// hash-max-listpack-entries, hash-max-listpack-value and so on. They affect only the reply, never how values are
// stored.
type Thresholds struct {
	HashEntries, HashValue int64
	ZSetEntries, ZSetValue int64
	SetIntegers            int64
}

// storedThresholds are the limits that the storage layer uses. If the configured thresholds equal them, the stored form
// determines the reply, so a collection that was once large remains large, as in Redis. Otherwise the current contents
// determine it.
var storedThresholds = Thresholds{
	HashEntries: collection.SmallFields, HashValue: collection.SmallElement,
	ZSetEntries: collection.SmallMembers, ZSetValue: collection.SmallElement,
	SetIntegers: collection.SmallIntegers,
}

// maxEncodingScan limits the number of elements examined to determine an encoding. A larger collection is reported as
// not compact.
const maxEncodingScan = 1024

// maxListpackListBytes is the size up to which a list is reported as a listpack, as with list-max-listpack-size -2 in
// Redis.
const maxListpackListBytes = 8 << 10

// embstrLimit is the maximum length of a string that Redis stores with the embstr encoding.
const embstrLimit = 44

// encodingName returns the reply of OBJECT ENCODING for entry e at key.
func encodingName(tx *keyspace.Tx, db int, key []byte, e keyspace.Entry, t Thresholds) string {
	if e.Kind.IsModule() {
		return "raw"
	}
	stored, large := storedThresholds, e.Enc == value.Large
	switch e.Kind {
	case value.String:
		return stringEncoding(e)
	case value.List:
		if large && tx.Level() >= levelListpackEncodings {
			_, _, size := collection.Nodes(e.Value)
			large = size > maxListpackListBytes
		}
		if large || tx.Level() < levelListpackEncodings {
			return "quicklist"
		}
		return "listpack"
	case value.Hash:
		if t.HashEntries != stored.HashEntries || t.HashValue != stored.HashValue {
			h := tx.Hash(db, key)
			large = !isCompact(h.Len(), t.HashEntries, h.All(), func(f, v []byte) bool {
				return int64(max(len(f), len(v))) <= t.HashValue
			})
		}
		switch {
		case large:
			return "hashtable"
		case e.Enc == value.Timed:
			return "listpackex"
		}
		return "listpack"
	case value.ZSet:
		if t.ZSetEntries != stored.ZSetEntries || t.ZSetValue != stored.ZSetValue {
			z := tx.ZSet(db, key)
			large = !isCompact(z.Len(), t.ZSetEntries, z.From(0), func(m []byte, _ float64) bool { return int64(len(m)) <= t.ZSetValue })
		}
		if large {
			return "skiplist"
		}
		return "listpack"
	case value.Set:
		integers := e.Enc == value.Integers
		if e.Enc == value.Timed {
			return "listpackex"
		}
		if t.SetIntegers != stored.SetIntegers {
			integers = fitsIntSet(tx.Set(db, key), t.SetIntegers)
		}
		switch {
		case integers:
			return "intset"
		case large || tx.Level() < levelListpackEncodings:
			return "hashtable"
		}
		return "listpack"
	}
	return e.Kind.String()
}

// isCompact reports whether a collection of n elements has at most limit elements, all of which satisfy fits.
func isCompact[A, B any](n int, limit int64, all iter.Seq2[A, B], fits func(A, B) bool) bool {
	if int64(n) > min(limit, maxEncodingScan) {
		return false
	}
	for a, b := range all {
		if !fits(a, b) {
			return false
		}
	}
	return true
}

// fitsIntSet reports whether s has at most limit members, all of which are integers.
func fitsIntSet(s *collection.Set, limit int64) bool {
	if int64(s.Len()) > min(limit, maxEncodingScan) {
		return false
	}
	for m := range s.All() {
		if _, ok := value.ParseInt(m); !ok {
			return false
		}
	}
	return true
}

// stringEncoding returns the reply of OBJECT ENCODING for a string.
func stringEncoding(e keyspace.Entry) string {
	if e.Enc == value.Raw || e.Long() {
		return "raw"
	}
	if e.Enc == value.Natural {
		if _, ok := value.ParseInt(e.Value); ok {
			return "int"
		}
	}
	if len(e.Value) <= embstrLimit {
		return "embstr"
	}
	return "raw"
}

// ObjectEncoding returns a handler for OBJECT ENCODING that calls thresholds on every invocation.
func ObjectEncoding(thresholds func() Thresholds) Handler {
	return func(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
		tx.TellMisses(false)
		e, ok := tx.Peek(tx.DB(), args[2])
		if !ok {
			w.Null()
			return
		}
		w.BulkString(encodingName(tx, tx.DB(), args[2], e, thresholds()))
	}
}

// objectEncoding is the handler in the command table. It has no access to the configuration, and uses storedThresholds.
var objectEncoding = ObjectEncoding(func() Thresholds { return storedThresholds })
