package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value/collection"
)

// A command of a few kilobytes can name one large value thousands of times. Commands skip the repetitions that cannot
// affect the result. Entries of level 1 do not, because they charge scripts for every read.

// readsLeft maps each key of a command to the number of times that it still has to be read. If it is nil, every
// occurrence is read.
type readsLeft map[string]int

// readOnce returns the readsLeft for an operation on which repeating a key has no effect.
func readOnce(tx *keyspace.Tx, keys [][]byte) readsLeft {
	if len(keys) < 3 || tx.Level() < levelSkipRepeatedKeys {
		return nil
	}
	r := make(readsLeft, len(keys))
	for _, key := range keys {
		r[string(key)] = 1
	}
	return r
}

// readByParity returns the readsLeft for an operation such as XOR, in which two occurrences of a key cancel out. A key
// is read once if it occurs an odd number of times, and otherwise twice.
func readByParity(tx *keyspace.Tx, keys [][]byte) readsLeft {
	r := readOnce(tx, keys)
	if r != nil {
		clear(r)
		for _, key := range keys {
			r[string(key)] = r[string(key)]%2 + 1 // 1, 2, 1, 2 …
		}
	}
	return r
}

// readTwice returns the readsLeft for an operation that distinguishes one occurrence of a key from several.
func readTwice(tx *keyspace.Tx, keys [][]byte) readsLeft {
	r := readOnce(tx, keys)
	for key := range r {
		r[key] = 2
	}
	return r
}

// skip reports whether this occurrence of key can be skipped, and otherwise counts it as read. A skipped key still
// counts as a lookup.
func (r readsLeft) skip(tx *keyspace.Tx, key []byte) bool {
	if r == nil {
		return false
	}
	left := r[string(key)]
	if left == 0 {
		tx.Kind(tx.DB(), key)
		return true
	}
	r[string(key)] = left - 1
	return false
}

// distinctSets returns sets without the duplicate pointers that openSets creates for repeated keys.
func distinctSets(sets []*collection.Set) []*collection.Set {
	if len(sets) < 3 {
		return sets
	}
	seen, different := make(map[*collection.Set]bool, len(sets)), make([]*collection.Set, 0, len(sets))
	for _, s := range sets {
		if !seen[s] {
			seen[s] = true
			different = append(different, s)
		}
	}
	return different
}
