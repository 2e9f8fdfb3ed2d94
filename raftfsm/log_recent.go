package raftfsm

import (
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/lock"
)

const (
	cachedEntries       = 16
	maxCachedEntryBytes = 16 << 10 // larger entries are not cached
)

// entryCache holds the newest small entries of the log, which Raft reads back right after storing them. A leader reads
// each entry and its predecessor once per follower, and a follower reads it to apply it. It is safe for concurrent use.
type entryCache struct {
	enabled atomic.Bool // set by the first get; a leader without followers never reads entries back
	mu      lock.Leaf
	ring    [cachedEntries]raft.Log // indexed by log index modulo the length; Index 0 marks an empty slot
}

// add caches entries that were stored. It copies them, because the caller owns their data.
func (r *entryCache) add(logs []*raft.Log) {
	if !r.enabled.Load() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, l := range logs[max(0, len(logs)-cachedEntries):] {
		at := &r.ring[l.Index%cachedEntries]
		if *at = (raft.Log{}); len(l.Data)+len(l.Extensions) <= maxCachedEntryBytes {
			*at = *l
			at.Data, at.Extensions = clone(l.Data), clone(l.Extensions)
		}
	}
}

// clone returns a copy of b, or nil if b is empty.
func clone(b []byte) []byte { return append([]byte(nil), b...) }

// get copies a cached entry into l and reports whether it was found. The entry's data is shared and must not be
// modified.
func (r *entryCache) get(index uint64, l *raft.Log) bool {
	r.enabled.Store(true)
	r.mu.Lock()
	defer r.mu.Unlock()
	at := &r.ring[index%cachedEntries]
	if at.Index != index || index == 0 {
		return false
	}
	*l = *at
	return true
}

// invalidate empties the cache.
func (r *entryCache) invalidate() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.ring[:])
}
