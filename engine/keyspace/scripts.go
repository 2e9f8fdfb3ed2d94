package keyspace

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
)

// Like clients, the log refers to long scripts by their hashes. When a log entry contains a script's source, the script
// is kept in the replicated state, so later entries need only its hash. Once a script has been evicted from the state,
// its source goes through the log again. The permissions of a script's user are kept in the same way, under a hash of another length.

// KeptScript is a script whose source is part of the replicated state.
type KeptScript struct {
	Hash, Source string

	loggedIndex atomic.Uint64 // index of the last entry that contained the source; 0 if unknown
	lastUse     uint64        // sequence number of the last use; accessed only by Apply
}

// keptScripts is an immutable set of scripts.
type keptScripts struct {
	byHash map[string]*KeptScript
	size   int
}

// Limits on the kept scripts. Changing them would change the result of replaying a log.
const (
	maxKeptScripts = 1024
	maxKeptBytes   = 4 << 20
)

// KeptScript returns the script with the given hash, or nil if it is not kept. In a Writing transaction, it marks the
// script as recently used.
func (tx *Tx) KeptScript(hash []byte) *KeptScript {
	x := tx.ks.catalog().scripts
	if x == nil {
		return nil
	}
	s := x.byHash[string(hash)]
	if s != nil && tx.mode == Writing {
		tx.ks.useScript(s)
	}
	return s
}

// useScript marks a script as the most recently used one.
func (ks *Keyspace) useScript(s *KeptScript) {
	ks.mu.scriptUses++
	s.lastUse = ks.mu.scriptUses
}

// KeepScript adds a script from the current log entry to the state, evicting the least recently used scripts if
// necessary. It may only be called in Apply.
func (tx *Tx) KeepScript(hash, source string) {
	tx.beforeWrite()
	ks := tx.ks
	x := ks.catalog().scripts
	if x != nil && x.byHash[hash] != nil && x.byHash[hash].Source == source {
		s := x.byHash[hash]
		s.loggedIndex.Store(tx.index)
		ks.useScript(s)
		return
	}
	s := &KeptScript{Hash: hash, Source: source}
	s.loggedIndex.Store(tx.index)
	ks.useScript(s)
	ks.changeCatalogLocked(func(c *catalog) { c.scripts = x.with(s) })
}

// with returns a copy of the set that includes s. If that exceeds a limit, the least recently used scripts are evicted
// down to three quarters of both limits.
func (x *keptScripts) with(s *KeptScript) *keptScripts {
	y := &keptScripts{byHash: map[string]*KeptScript{}}
	if x != nil {
		y.byHash, y.size = maps.Clone(x.byHash), x.size
	}
	y.drop(y.byHash[s.Hash])
	y.byHash[s.Hash] = s
	y.size += len(s.Source)
	if len(y.byHash) <= maxKeptScripts && y.size <= maxKeptBytes {
		return y
	}
	for _, old := range y.list() {
		if old == s || len(y.byHash) <= maxKeptScripts*3/4 && y.size <= maxKeptBytes*3/4 {
			break
		}
		y.drop(old)
	}
	return y
}

var noScripts keptScripts

func (x *keptScripts) orEmpty() *keptScripts { return cmp.Or(x, &noScripts) }

func (x *keptScripts) drop(s *KeptScript) {
	if s != nil {
		delete(x.byHash, s.Hash)
		x.size -= len(s.Source)
	}
}

// list returns the scripts, least recently used first.
func (x *keptScripts) list() []*KeptScript {
	if x == nil {
		return nil
	}
	return slices.SortedFunc(maps.Values(x.byHash), func(a, b *KeptScript) int {
		if a.lastUse < b.lastUse {
			return -1
		}
		return 1
	})
}

// KeepsScript reports whether the state keeps a script, and a log entry with an index above after contained its source.
// It needs no lock.
func (ks *Keyspace) KeepsScript(hash string, after uint64) bool {
	x := ks.catalog().scripts
	return x != nil && x.byHash[hash] != nil && x.byHash[hash].loggedIndex.Load() > after
}

// appendScripts encodes the scripts section of the state. Integers are uvarints, and strings are prefixed with their
// length:
//
//	number of scripts, then for each, least recently used first: hash, source
func appendScripts(b []byte, list []*KeptScript) []byte {
	b = appendNumbers(b, uint64(len(list)))
	for _, s := range list {
		b = appendText(appendText(b, s.Hash), s.Source)
	}
	return b
}

// scripts decodes the output of appendScripts.
func (r *stateReader) scripts(ks *Keyspace) (x *keptScripts, err error) {
	for n := r.uvarint(); n > 0 && r.ok; n-- {
		s := &KeptScript{Hash: r.text(), Source: r.text()}
		ks.useScript(s)
		if x == nil {
			x = &keptScripts{byHash: map[string]*KeptScript{}}
		}
		x.byHash[s.Hash] = s
		x.size += len(s.Source)
	}
	if !r.ok {
		return nil, fmt.Errorf("%w: bad scripts", ErrState)
	}
	return x, nil
}
