package raftfsm

import (
	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/lock"
)

// replayPrefetcher spreads log replay over two CPUs. Raft's main goroutine reads entries one by one, and most of the
// cost is decoding. While it reads one chunk of entries itself, another goroutine reads the next chunk.
type replayPrefetcher struct {
	lastAtOpen uint64                                // last log index at open
	read       func(index uint64, l *raft.Log) error // reads an entry from the log
	spawn      func(read func())                     // starts a goroutine that the group waits for; nil disables prefetching

	mu struct {
		lock.Leaf
		chunk *prefetchedChunk
	}
}

const (
	chunkEntries  = 32
	maxChunkBytes = 4 << 20 // a chunk ends early at this size
)

// prefetchedChunk is a run of entries read in the background. If it ends early, the caller of get reads the remaining
// entries itself and sees any error.
type prefetchedChunk struct {
	first uint64
	logs  []raft.Log
	// closed once logs is complete
	done chan struct{}
}

// get moves a prefetched entry into l, or returns false if the caller must read it. If index is neither in nor just
// before the current chunk, get starts prefetching a new one. Concurrent calls are allowed, as for lagging followers,
// but only one of them receives a given entry.
func (r *replayPrefetcher) get(index uint64, l *raft.Log) bool {
	if r.spawn == nil || index+chunkEntries > r.lastAtOpen {
		return false
	}
	r.mu.Lock()
	s := r.mu.chunk
	if s == nil || index+chunkEntries < s.first || index >= s.first+chunkEntries {
		s = &prefetchedChunk{first: index + chunkEntries, done: make(chan struct{})}
		r.mu.chunk = s
		r.spawn(func() { r.readChunk(s) })
	}
	r.mu.Unlock()
	if index < s.first {
		return false
	}
	<-s.done
	r.mu.Lock()
	defer r.mu.Unlock()
	i := index - s.first
	if r.mu.chunk != s || i >= uint64(len(s.logs)) { // the chunk was discarded or replaced, or ended early
		return false
	}
	*l, s.logs[i] = s.logs[i], raft.Log{}
	return l.Index == index
}

// invalidate discards the prefetched entries. It is called when entries are deleted from the log.
func (r *replayPrefetcher) invalidate() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.chunk = nil
}

// readChunk reads the chunk's entries, stopping at the first error, and closes its done channel.
func (r *replayPrefetcher) readChunk(s *prefetchedChunk) {
	defer close(s.done)
	bytes := 0
	for i := s.first; i < s.first+chunkEntries && i <= r.lastAtOpen && bytes < maxChunkBytes; i++ {
		var l raft.Log
		if r.read(i, &l) != nil {
			return
		}
		s.logs = append(s.logs, l)
		bytes += len(l.Data)
	}
}
