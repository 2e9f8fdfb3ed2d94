package raftfsm

import (
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
)

const (
	cachedEntries  = 16
	maxCachedBytes = 512 << 10 // of all entries
)

// entryCache holds the newest entries of the log, which Raft reads back right after storing them. A leader reads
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
		*at = raft.Log{}
		if room := maxCachedBytes - entryBytes(l); room >= 0 {
			r.shrinkLocked(l.Index, room)
			*at = *l
			at.Data, at.Extensions = clone(l.Data), clone(l.Extensions)
		}
	}
}

// shrinkLocked drops the oldest of the entries before an index until the rest have at most the given size.
func (r *entryCache) shrinkLocked(index uint64, bytes int) {
	for age := uint64(1); age < cachedEntries; age++ {
		at := &r.ring[(index-age)%cachedEntries]
		if bytes -= entryBytes(at); bytes < 0 {
			*at = raft.Log{}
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
