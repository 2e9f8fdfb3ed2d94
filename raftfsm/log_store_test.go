package raftfsm

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
)

// brokenLog returns the configured errors from reads and stores.
type brokenLog struct {
	*memoryLog
	read, store error
}

func (l *brokenLog) GetHead(index uint64, e *raft.Log) error { return l.GetLog(index, e) }

func (l *brokenLog) GetSmallLog(index uint64, _ int, e *raft.Log) (complete bool, err error) {
	return true, l.GetLog(index, e)
}

func (l *brokenLog) GetLog(index uint64, e *raft.Log) error {
	if l.read != nil {
		return l.read
	}
	return l.memoryLog.GetLog(index, e)
}

func (l *brokenLog) StoreLogs(logs []*raft.Log) error {
	if l.store != nil {
		return l.store
	}
	return l.memoryLog.StoreLogs(logs)
}

// brokenStore returns a logStore with 20 entries, whose engine has applied 15 and has a checkpoint at 10.
func brokenStore(t *testing.T) (s *logStore, l *brokenLog, fatal *error) {
	l, fatal = &brokenLog{memoryLog: newMemoryLog()}, new(error)
	storeEntries(t, l.memoryLog, 1, 20, 1)
	e := openFakeEngine(&fakeDisk{ok: true, index: 10})
	e.applied = 15
	s = newIdleInstance(t, Options{Log: l, Engine: e, Fatal: func(err error) { *fatal = err }}).store
	s.readAhead.running.Store(true)
	return s, l, fatal
}

// TestReadErrorIsFatalOnlyForUnappliedEntries also checks that an unreadable entry below the checkpoint is reported as
// missing.
func TestReadErrorIsFatalOnlyForUnappliedEntries(t *testing.T) {
	for _, c := range []struct {
		index     uint64
		want      error
		wantFatal bool
	}{
		{9, raft.ErrLogNotFound, false}, // a follower is sent the checkpoint
		{10, errInjected, false},
		{15, errInjected, false},
		{16, nil, true}, // Raft would panic on an error
	} {
		s, l, fatal := brokenStore(t)
		l.read = errInjected
		if err := s.GetLog(c.index, &raft.Log{}); !errors.Is(err, c.want) || (*fatal != nil) != c.wantFatal {
			t.Errorf("entry %d: %v, fatal %v", c.index, err, *fatal)
		}
		l.read = raft.ErrLogNotFound
		*fatal = nil
		if err := s.GetLog(c.index, &raft.Log{}); !errors.Is(err, raft.ErrLogNotFound) || *fatal != nil {
			t.Errorf("missing entry %d: %v, fatal %v", c.index, err, *fatal)
		}
	}
}

// Fatal returns in a server that is embedded in another program. Raft then continues with a placeholder whose term is wrong.
func TestUnreadableEntryIsHarmlessAfterFatalReturns(t *testing.T) {
	s, l, _ := brokenStore(t)
	l.read = errInjected
	var entry raft.Log
	if err := s.GetLog(16, &entry); err != nil || !isPlaceholder(&entry) {
		t.Fatalf("got %+v and the error %v, want a placeholder", entry, err)
	}
	l.read = nil
	if loaded, err := s.load(&entry); err == nil {
		t.Errorf("the placeholder was loaded as %+v, want an error", loaded)
	}
	err := s.DeleteRange(16, 20) // as Raft does if the leader's entry has another term
	if last, _ := s.LastIndex(); err == nil || last != 20 {
		t.Errorf("DeleteRange returned %v and left entries up to %d, want an error and 20", err, last)
	}
}

// TestStoreFailureAfterTruncationIsFatal checks that a failed append is fatal only directly after a suffix was
// truncated. Until the next successful append, Raft's cached last index is beyond the end of the log.
func TestStoreFailureAfterTruncationIsFatal(t *testing.T) {
	s, l, fatal := brokenStore(t)
	next := []*raft.Log{{Index: 18, Term: 2}}
	l.store = errInjected
	if err := s.StoreLogs(next); !errors.Is(err, errInjected) || *fatal != nil {
		t.Fatal("a store error without a truncation must not be fatal: ", err, *fatal)
	}
	if err := s.DeleteRange(18, 20); err != nil {
		t.Fatal(err)
	}
	if err := s.StoreLogs(next); !errors.Is(err, errInjected) || !errors.Is(*fatal, errInjected) {
		t.Fatal(err, *fatal)
	}
	*fatal, l.store = nil, nil
	if err := s.StoreLogs(next); err != nil {
		t.Fatal(err)
	}
	l.store = errInjected
	if err := s.StoreLogs([]*raft.Log{{Index: 19, Term: 2}}); !errors.Is(err, errInjected) || *fatal != nil {
		t.Fatal(err, *fatal)
	}
}

func TestTruncatingAppliedEntriesIsFatal(t *testing.T) {
	s, l, fatal := brokenStore(t)
	if err := s.DeleteRange(15, 20); err == nil || *fatal == nil {
		t.Fatal("truncating an applied entry must fail and call Fatal")
	}
	if last, _ := l.LastIndex(); last != 20 {
		t.Fatal(last)
	}
	*fatal = nil
	if err := s.DeleteRange(16, 20); err != nil || *fatal != nil {
		t.Fatal(err, *fatal)
	}
}

// TestStableStoreWriteFailureIsFatal checks that Fatal is called, because Raft must not act on a term that was not
// persisted.
func TestStableStoreWriteFailureIsFatal(t *testing.T) {
	var fatal error
	left := 0
	s := newIdleGroup(t, Options{Stable: failingStable{NewMemoryStable().Group(7), &left}, Fatal: func(err error) { fatal = err }}).stable
	if err := s.SetUint64(keyCurrentTerm, 1); !errors.Is(err, errCrash) || !errors.Is(fatal, errCrash) {
		t.Fatal(err, fatal)
	}
}

// TestRecentEntriesAreCached checks that the newest small entries are served from memory, that the cache copies their
// data, and that a truncation clears it.
func TestRecentEntriesAreCached(t *testing.T) {
	s, l, _ := brokenStore(t)
	l.read = errInjected
	var got raft.Log
	store := func(index, term uint64, data string) []byte {
		t.Helper()
		b := []byte(data)
		if err := s.StoreLogs([]*raft.Log{{Index: index, Term: term, Type: raft.LogBarrier, Data: b}}); err != nil {
			t.Fatal(err)
		}
		return b
	}
	store(21, 1, "nobody asks yet")
	if s.cache.get(21, &got) {
		t.Fatal("an entry was cached before the first read")
	}
	b := store(22, 1, "first")
	copy(b, "other")
	if err := s.GetLog(22, &got); err != nil || got.Index != 22 || string(got.Data) != "first" {
		t.Fatalf("%v %+v", err, got)
	}
	store(23, 1, strings.Repeat("x", maxCachedBytes+1))
	if s.cache.get(23, &got) {
		t.Fatal("an oversized entry was cached")
	}
	for i := range uint64(cachedEntries) {
		store(24+i, 1, "more")
	}
	if s.cache.get(22, &got) || !s.cache.get(24, &got) || s.cache.get(24+cachedEntries, &got) {
		t.Fatal("the cache does not hold exactly the newest entries")
	}
	if err := s.DeleteRange(30, 23+cachedEntries); err != nil {
		t.Fatal(err)
	}
	if s.cache.get(29, &got) || s.cache.get(30, &got) {
		t.Fatal("entries are still cached after a truncation")
	}
	store(30, 2, "anew")
	if err := s.GetLog(30, &got); err != nil || got.Term != 2 {
		t.Fatal(err, got)
	}
	for i := range uint64(3) {
		store(31+i, 2, strings.Repeat("x", maxCachedBytes/2))
	}
	if s.cache.get(31, &got) || !s.cache.get(32, &got) || !s.cache.get(33, &got) {
		t.Fatal("the cache does not hold exactly the newest entries that fit")
	}
}

// TestFollowerOnFullDiskRejectsOnlyNewCommands checks that the follower still stores Raft's own entries, so that it can
// vote and follow, and entries that replace a truncated suffix.
func TestFollowerOnFullDiskRejectsOnlyNewCommands(t *testing.T) {
	s, l, fatal := brokenStore(t)
	s.group.opts.DiskFull = func() bool { return true }
	if err := s.StoreLog(&raft.Log{Index: 21, Term: 1, Type: raft.LogCommand, Data: []byte("x")}); !errors.Is(err, aof.ErrNoRoom) {
		t.Errorf("new command: got %v, want ErrNoRoom", err)
	}
	if last, _ := l.LastIndex(); last != 20 {
		t.Errorf("the log ends at %d", last)
	}
	if err := s.StoreLog(&raft.Log{Index: 21, Term: 2, Type: raft.LogNoop}); err != nil {
		t.Errorf("the first entry of a term: %v", err)
	}
	if err := s.DeleteRange(20, 21); err != nil {
		t.Fatal(err)
	}
	if err := s.StoreLog(&raft.Log{Index: 20, Term: 3, Type: raft.LogCommand, Data: []byte("x")}); err != nil || *fatal != nil {
		t.Errorf("command that replaces a truncated entry: %v, fatal %v", err, *fatal)
	}
}

// failingReadLog fails to read one entry, after a number of successful reads.
type failingReadLog struct {
	*memoryLog
	index     atomic.Uint64
	successes atomic.Int64
}

func (l *failingReadLog) GetHead(index uint64, e *raft.Log) error { return l.GetLog(index, e) }

func (l *failingReadLog) GetSmallLog(index uint64, _ int, e *raft.Log) (complete bool, err error) {
	return true, l.GetLog(index, e)
}

func (l *failingReadLog) GetLog(index uint64, e *raft.Log) error {
	if index == l.index.Load() && l.successes.Add(-1) < 0 {
		return errInjected
	}
	return l.memoryLog.GetLog(index, e)
}

// TestReadErrorIsFatalOnlyDuringRaftReplay fails the read of an applied entry. A new Raft instance passes all entries
// after the checkpoint to the FSM again, and would panic on the error; after that replay, the error is returned.
func TestReadErrorIsFatalOnlyDuringRaftReplay(t *testing.T) {
	for _, duringReplay := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(t, "a")
			log := &failingReadLog{memoryLog: n.log}
			n.opts.Log = log
			n.open().ready()
			defer n.close()
			eventuallyCommits(t, []*node{n}, "x")
			index := n.engine.AppliedIndex()
			eventuallyCommits(t, []*node{n}, "y")
			if duringReplay {
				log.successes.Store(1) // Raft's scan for configurations
				log.index.Store(index)
			}
			n.group.replaceInstance(n.group.running.Load(), "restarting Raft")
			n.ready()
			if !duringReplay { // only a follower can need the entry now
				log.index.Store(index)
				if err := n.group.running.Load().store.GetLog(index, new(raft.Log)); !errors.Is(err, errInjected) {
					t.Errorf("GetLog after the replay returned %v, want the read error", err)
				}
			}
			if fatal := n.fatal.Swap(nil) != nil; fatal != duringReplay {
				t.Errorf("read error during the replay: %t; fatal: %t", duringReplay, fatal)
			}
		})
	}
}
