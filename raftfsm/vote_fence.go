package raftfsm

import (
	"bytes"
	"fmt"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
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

// fencedStable is a stable store that keeps a termFence in sync with the stored term.
type fencedStable struct {
	raft.StableStore
	fence   *termFence
	logSync *logSync
}

// GetUint64 reads a number. Reading the current term, which each Raft instance does at startup, also updates the fence.
func (s fencedStable) GetUint64(key []byte) (uint64, error) {
	v, err := s.StableStore.GetUint64(key)
	if bytes.Equal(key, keyCurrentTerm) {
		s.fence.mu.Lock()
		defer s.fence.mu.Unlock()
		s.fence.term.Store(v)
	}
	return v, err
}

// SetUint64 writes a number. The current term is written under the fence's lock and may not decrease. An unchanged term
// returns before locking, because the call may come from a heartbeat that holds the lock.
func (s fencedStable) SetUint64(key []byte, v uint64) error {
	if !bytes.Equal(key, keyCurrentTerm) {
		return s.StableStore.SetUint64(key, v)
	}
	if v == s.fence.term.Load() {
		return nil
	}
	_ = s.logSync.awaitAll() // rule S4 of log_sync.go; the log itself reports a failure
	s.fence.mu.Lock()
	defer s.fence.mu.Unlock()
	if current := s.fence.term.Load(); v < current {
		return fmt.Errorf("the term would decrease from %d to %d", current, v)
	}
	if err := s.StableStore.SetUint64(key, v); err != nil {
		return err
	}
	s.fence.term.Store(v)
	return nil
}
