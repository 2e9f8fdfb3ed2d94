package raftfsm

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine/keyspace"
)

// TestCheckpointSyncsCommitsAndCutsLogInOrder also checks the checkpoint's index, term and configuration.
func TestCheckpointSyncsCommitsAndCutsLogInOrder(t *testing.T) {
	n := newNode(t, "a").open().ready()
	defer n.close()
	for range 3 {
		if err := n.propose("x").wait(t); err != nil {
			t.Fatal(err)
		}
	}
	at := n.engine.AppliedIndex()
	n.engine.events.take()
	if err := n.group.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	want := []string{"begin", "sync", "commit", fmt.Sprintf("cut below %d", at)}
	if got := n.engine.events.take(); !slices.Equal(got, want) {
		t.Fatalf("steps %q, want %q", got, want)
	}
	if n.disk.index != at || n.disk.term != n.group.Stats().Term || len(n.disk.state) != 3 {
		t.Fatalf("checkpoint at %d of term %d holds %d commands", n.disk.index, n.disk.term, len(n.disk.state))
	}
	configuration, err := decodeConfiguration(n.disk.configuration)
	if err != nil || len(configuration.Servers) != 1 || n.disk.configIndex != 1 {
		t.Fatal(configuration, n.disk.configIndex, err)
	}
	first, _ := n.log.FirstIndex()
	var l raft.Log
	if err := n.log.GetLog(at, &l); err != nil || first != at || l.Term != n.disk.term {
		t.Fatalf("the log begins at %d, the entry at %d: %v", first, at, err)
	}

	// With no new entries, Checkpoint succeeds and writes nothing.
	if err := n.group.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	if got := n.engine.events.take(); slices.Contains(got, "commit") || n.engine.open != 0 || n.engine.cancelled != 1 {
		t.Fatalf("events %q, %d checkpoints open, %d cancelled", got, n.engine.open, n.engine.cancelled)
	}
}

func TestCheckpointOfEmptyReplicaSucceeds(t *testing.T) {
	n := newNode(t, "a")
	n.opts.Bootstrap = nil // a replica that joins: there is no log yet
	n.open()
	defer n.close()
	if err := n.group.Checkpoint(); err != nil {
		t.Fatal(err)
	}
}

// TestFailedCheckpointIsCancelled checks that a failed sync or commit cancels the engine's checkpoint and leaves the
// log uncut, and that a retry succeeds.
func TestFailedCheckpointIsCancelled(t *testing.T) {
	n := newNode(t, "a")
	injected := errors.New("disk full")
	var failSync, failCommit error
	n.opts.Sync = func() error { return failSync }
	n.engine.onCommit = func(*fakeCheckpoint) error { return failCommit }
	n.open().ready()
	defer n.close()
	if err := n.propose("x").wait(t); err != nil {
		t.Fatal(err)
	}
	for i, set := range []*error{&failSync, &failCommit} {
		*set = injected
		err := n.group.Checkpoint()
		// Raft keeps the error's text, but does not wrap it.
		if err == nil || !strings.Contains(err.Error(), "disk full") || n.disk.ok || n.engine.open != 0 || n.engine.cancelled != i+1 {
			t.Fatalf("%v: durable %v, %d checkpoints open, %d cancelled", err, n.disk.ok, n.engine.open, n.engine.cancelled)
		}
		*set = nil
	}
	if first, _ := n.log.FirstIndex(); first != 1 {
		t.Fatal("the log was cut")
	}
	if err := n.group.Checkpoint(); err != nil || !n.disk.ok {
		t.Fatal(err)
	}
}

// The undo of a script cancels a checkpoint. A node that took that for a failure would refuse writes.
func TestCancelledCheckpointIsRepeated(t *testing.T) {
	n := newNode(t, "a")
	commits := 0
	n.engine.onCommit = func(*fakeCheckpoint) error {
		commits++
		if commits == 1 {
			return keyspace.ErrCancelled
		}
		return nil
	}
	n.open().ready()
	defer n.close()
	if err := n.propose("x").wait(t); err != nil {
		t.Fatal(err)
	}
	if err := n.group.Checkpoint(); err != nil || !n.disk.ok || commits != 2 {
		t.Errorf("got the error %v after %d commits, and a durable checkpoint: %t", err, commits, n.disk.ok)
	}
}

func TestConcurrentCheckpointCallsShareOneCheckpoint(t *testing.T) {
	n := newNode(t, "a")
	inCommit, resume := make(chan struct{}), make(chan struct{})
	commits := 0
	n.engine.onCommit = func(*fakeCheckpoint) error {
		commits++
		close(inCommit)
		<-resume
		return nil
	}
	n.open().ready()
	defer n.close()
	if err := n.propose("x").wait(t); err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := n.group.Checkpoint(); err != nil {
			t.Error(err)
		}
	})
	<-inCommit
	joined := make([]*sharedCheckpoint, 3)
	for i := range joined {
		c, ours := n.group.joinCheckpoint(false)
		if ours {
			close(resume)
			t.Fatal("a second checkpoint began while one was in progress")
		}
		joined[i] = c
	}
	// Entries are applied while the checkpoint is written, but are not part of it.
	if err := n.propose("y").wait(t); err != nil {
		t.Fatal(err)
	}
	close(resume)
	wg.Wait()
	for _, c := range joined {
		if <-c.done; c.err != nil {
			t.Error(c.err)
		}
	}
	if commits != 1 || !slices.Equal(n.disk.state, []string{"x"}) {
		t.Fatalf("%d commits, the checkpoint holds %q", commits, n.disk.state)
	}
}

// TestSnapshotStoreRejectsStreaming checks that Raft can neither write nor read a snapshot as a stream, that an attempt
// does not disturb a checkpoint in progress, and that an open checkpoint pins the log.
func TestSnapshotStoreRejectsStreaming(t *testing.T) {
	e := openFakeEngine(&fakeDisk{})
	f := newIdleInstance(t, Options{Engine: e}).fsm
	f.appliedIndex = 10
	begun, err := f.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	store := &snapshotStore{engine: e, pins: &logPins{}}
	foreign, err := store.Create(1, 5000, 9, raft.Configuration{}, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := foreign.Write([]byte("state")); err == nil {
		t.Fatal("the sink accepted streamed data")
	}
	ours, err := store.Create(1, 10, 2, raft.Configuration{}, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := begun.Persist(ours); err != nil || e.disk.index != 10 || e.disk.term != 2 {
		t.Fatalf("%v: the checkpoint is at index %d, term %d", err, e.disk.index, e.disk.term)
	}
	meta, opened, err := store.Open("2-10")
	if err != nil || meta.Index != 10 || meta.Term != 2 {
		t.Fatal(meta, err)
	}
	if _, err := opened.Read(make([]byte, 1)); err == nil {
		t.Fatal("a checkpoint was read as a stream")
	}
	if at := store.pins.list(1); len(at) != 1 || at[0] != 10 {
		t.Fatal("the log after an open checkpoint is not kept: ", at)
	}
	if err := opened.Close(); err != nil {
		t.Fatal(err)
	}
	if at := store.pins.list(1); len(at) > 0 {
		t.Fatal("the log is still pinned at ", at)
	}
}

func TestCheckpointBelowAppliedIndexIsRejected(t *testing.T) {
	e := openFakeEngine(&fakeDisk{})
	f := newIdleInstance(t, Options{Engine: e}).fsm
	f.appliedIndex = 10
	begun, err := f.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	if err := begun.Persist(&checkpointSink{index: 9, term: 1}); err == nil || e.disk.ok {
		t.Fatal("entry 10 would be applied again after a restart at 9")
	}
	begun.Release()
	if e.cancelled != 1 {
		t.Fatal("the checkpoint was not cancelled")
	}
}

func TestCheckpointIsNotCommittedOnceItsInstanceStops(t *testing.T) {
	e := openFakeEngine(&fakeDisk{})
	i := newIdleInstance(t, Options{Engine: e})
	begun, err := i.fsm.Snapshot()
	must(t, err)
	i.cancel()
	if err := begun.Persist(&checkpointSink{index: 9, term: 1}); !errors.Is(err, errInstanceStopping) || e.disk.ok {
		t.Errorf("got the error %v and a checkpoint: %t, want errInstanceStopping and none", err, e.disk.ok)
	}
	begun.Release()
	if _, err := i.fsm.Snapshot(); !errors.Is(err, errInstanceStopping) {
		t.Errorf("the next checkpoint began with the error %v, want errInstanceStopping", err)
	}
}

func TestDeleteRangeKeepsTheEntryAtTheCheckpoint(t *testing.T) {
	for _, c := range []struct {
		durable, from, to uint64 // durable 0: none
		first, last       uint64 // the remainder of entries 1 to 10; 0 means an error
	}{
		{5, 1, 5, 5, 10},
		{5, 1, 4, 5, 10},
		{5, 1, 3, 4, 10},
		{10, 1, 10, 10, 10},
		{5, 6, 10, 1, 5},
		{5, 8, 10, 1, 7},
		{5, 5, 10, 0, 0},
		{5, 1, 10, 0, 0},
		{0, 2, 10, 1, 1},
	} {
		log := newMemoryLog()
		for i := uint64(1); i <= 10; i++ {
			if err := log.StoreLog(&raft.Log{Index: i}); err != nil {
				t.Fatal(err)
			}
		}
		s := newIdleInstance(t, Options{Log: log, Engine: openFakeEngine(&fakeDisk{ok: c.durable > 0, index: c.durable})}).store
		err := s.DeleteRange(c.from, c.to)
		first, _ := log.FirstIndex()
		last, _ := log.LastIndex()
		if c.first == 0 {
			if err == nil || first != 1 || last != 10 {
				t.Errorf("A %d, delete %d-%d: %v, left %d-%d", c.durable, c.from, c.to, err, first, last)
			}
		} else if err != nil || first != c.first || last != c.last {
			t.Errorf("A %d, delete %d-%d: %v, left %d-%d", c.durable, c.from, c.to, err, first, last)
		}
	}
}

// TestStoreLogsPrefetchesBeforeWriting also checks that only commands are prefetched, and that StoreLogs does not
// allocate.
func TestStoreLogsPrefetchesBeforeWriting(t *testing.T) {
	e := openFakeEngine(&fakeDisk{})
	log := newMemoryLog()
	log.events = e.events
	e.onPrefetch = func(entry []byte) { e.events.add("prefetch " + string(entry)) }
	s := newIdleInstance(t, Options{Log: log, Engine: e, Sync: func() error { e.events.add("sync"); return nil }}).store
	logs := []*raft.Log{
		{Index: 1, Data: []byte("a")},
		{Index: 2, Type: raft.LogNoop},
		{Index: 3, Type: raft.LogConfiguration, Data: []byte("c")},
		{Index: 4, Data: []byte("b")},
	}
	if err := s.StoreLogs(logs); err != nil {
		t.Fatal(err)
	}
	if got := e.events.take(); !slices.Equal(got, []string{"prefetch a", "prefetch b", "store", "sync"}) {
		t.Fatalf("%q", got)
	}
	if !s.IsMonotonic() {
		t.Fatal("IsMonotonic = false, want true")
	}
	e.onPrefetch = nil
	log.onStore = func([]*raft.Log) error { return errors.New("no") }
	if n := testing.AllocsPerRun(100, func() { _ = s.StoreLogs(logs) }); n > 1 { // the error accounts for one
		t.Fatalf("%v allocations", n)
	}
}
