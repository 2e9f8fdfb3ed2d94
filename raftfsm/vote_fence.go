package raftfsm

import (
	"bytes"
	"fmt"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/sys/diskwatch"
)

// termFence holds the term that is on stable storage, which can briefly be ahead of Raft's in-memory term.
type termFence struct {
	mu   lock.Mutex[fenceLock] // held while the term changes, and while a heartbeat is handled on the fast path
	term atomic.Uint64
}

// runInTerm calls do if term is the current term, and keeps the term from changing during the call. It reports whether
// it called do.
func (f *termFence) runInTerm(term uint64, do func()) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.term.Load() != term {
		return false
	}
	do()
	return true
}

// guardedStable is the stable store as Raft uses it. It keeps the termFence in sync with the stored term, and delays a vote until
// the replica's promises have expired (lease_promise.go).
type guardedStable struct {
	raft.StableStore
	group *Group
}

// GetUint64 reads a number. Reading the current term, which each Raft instance does at startup, also updates the fence.
func (s guardedStable) GetUint64(key []byte) (uint64, error) {
	v, err := s.StableStore.GetUint64(key)
	if fence := &s.group.sentry.fence; bytes.Equal(key, keyCurrentTerm) {
		fence.mu.Lock()
		defer fence.mu.Unlock()
		fence.term.Store(v)
	}
	return v, err
}

// Set writes a value.
func (s guardedStable) Set(key, value []byte) error {
	return s.write(func() error { return s.StableStore.Set(key, value) })
}

// SetUint64 writes a number. If it fails for a vote's term, Raft does not cast the vote.
func (s guardedStable) SetUint64(key []byte, v uint64) error {
	switch {
	case bytes.Equal(key, keyCurrentTerm):
		return s.setTerm(v)
	case bytes.Equal(key, keyVoteTerm):
		if err := s.group.sentry.promises.awaitExpiry(v); err != nil {
			return err
		}
	}
	return s.write(func() error { return s.StableStore.SetUint64(key, v) })
}

// setTerm writes the current term, which may not decrease, under the fence's lock. An unchanged term returns before locking,
// because the call may come from a heartbeat that holds the lock.
func (s guardedStable) setTerm(term uint64) error {
	fence := &s.group.sentry.fence
	if term == fence.term.Load() {
		return nil
	}
	_ = s.group.followers.logSync.awaitAll() // rule S4 of log_sync.go; the log itself reports a failure
	fence.mu.Lock()
	defer fence.mu.Unlock()
	if current := fence.term.Load(); term < current {
		return fmt.Errorf("the term would decrease from %d to %d", current, term)
	}
	if err := s.write(func() error { return s.StableStore.SetUint64(keyCurrentTerm, term) }); err != nil {
		return err
	}
	fence.term.Store(term)
	return nil
}

// write times a write (leader_disk.go), and treats its failure as fatal. Raft would panic, and a replica must not act on a
// term or vote that was not persisted.
func (s guardedStable) write(do func() error) error {
	timing := s.group.opts.Disk.Begin(diskwatch.Append, 0)
	err := do()
	timing.End()
	if err != nil {
		err = fmt.Errorf("terms and votes cannot be written; if the file is damaged, %s: %w", ReplaceDataDirectory, err)
		s.group.opts.Fatal(err)
	}
	return err
}
