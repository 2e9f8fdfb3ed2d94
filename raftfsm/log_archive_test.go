package raftfsm

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
)

// TestLogIsRetainedForArchive checks that a sole replica retains only unarchived entries below its checkpoint, up to a
// byte limit.
func TestLogIsRetainedForArchive(t *testing.T) {
	n := newNode(t, "a").open()
	defer func() { n.close() }()
	n.group.KeepForArchive(0, 1<<20)
	n.ready()
	more := func() {
		t.Helper()
		for i := range 50 {
			if err := n.propose(fmt.Sprintf("%0100d", i)).wait(t); err != nil {
				t.Fatal(err)
			}
		}
		if err := n.group.Checkpoint(); err != nil {
			t.Fatal(err)
		}
	}
	more()
	if first := firstLogIndex(n); first != 1 || n.group.LogKept() != 1<<20 {
		t.Fatalf("the log begins at %d while the archive's position is unknown, want 1", first)
	}
	n.group.KeepForArchive(20, 1<<20)
	more()
	if first := firstLogIndex(n); first != 20 {
		t.Fatalf("the log begins at %d, want 20, the last archived entry", first)
	}
	n.group.KeepForArchive(20, 3000) // entries are about 130 bytes each
	more()
	if kept := n.disk.index - firstLogIndex(n); kept < 18 || kept > 30 {
		t.Fatalf("%d entries are retained with a limit of 3000 bytes, want 18 to 30", kept)
	}
	n.group.KeepForArchive(n.group.Settled(), 3000)
	if n.group.LogKept() != 0 {
		t.Error("LogKept is not 0 although the archive is up to date")
	}
	n.group.KeepForArchive(1, 1<<20)
	n.close() // restart as the only member, not yet elected
	n.resetProcess()
	n.open()
	n.group.KeepNoneForArchive()
	n.ready()
	more()
	if first := firstLogIndex(n); first != n.disk.index {
		t.Fatalf("the log begins at %d without an archive", first)
	}
}

// TestFollowersRetainNoLogForArchive checks that only the leader honors KeepForArchive. A follower's archive position
// may never advance.
func TestFollowersRetainNoLogForArchive(t *testing.T) {
	synctest.Test(t, testFollowersRetainNoLogForArchive)
}

func testFollowersRetainNoLogForArchive(t *testing.T) {
	_, leader, others := threeVoters(t, shortLog, stableLeader)
	all := append([]*node{leader}, others...)
	for _, n := range all {
		n.group.KeepForArchive(0, 1<<20)
	}
	for i := range 20 {
		commit(t, all, fmt.Sprint(i))
	}
	leader = waitForLeader(t, all)
	for _, n := range all {
		eventually(t, "a checkpoint", func() bool { return n.group.Checkpoint() == nil && n.disk.index > 20 })
		if first := firstLogIndex(n); (first == 1) != (n == leader) {
			t.Errorf("%s keeps its log from %d on", n.opts.ID, first)
		}
	}
}

// TestReadSettledReturnsAppliedEntriesInChunks also checks the byte limit, the throttle callback, and the error for
// compacted entries.
func TestReadSettledReturnsAppliedEntriesInChunks(t *testing.T) {
	n := newNode(t, "a").open().ready()
	defer func() { n.close() }()
	for i := range 10 {
		if err := n.propose(fmt.Sprintf("%0100d", i)).wait(t); err != nil {
			t.Fatal(err)
		}
	}
	throttleCalls, at, before := 0, uint64(0), uint64(0)
	for at < n.group.Settled() {
		term, entries, err := n.group.ReadSettled(at, 300, func() { throttleCalls++ })
		if err != nil || term != before || len(entries) == 0 || len(entries) > 4 {
			t.Fatalf("after %d of term %d: %d entries after term %d, %v", at, before, len(entries), term, err)
		}
		for _, l := range entries {
			if at++; l.Index != at {
				t.Fatalf("got entry %d, want %d", l.Index, at)
			}
		}
		before = entries[len(entries)-1].Term
	}
	if throttleCalls != int(at) {
		t.Errorf("%d throttle calls for %d entries", throttleCalls, at)
	}
	if _, entries, err := n.group.ReadSettled(at, 300, func() {}); len(entries) > 0 || err != nil {
		t.Errorf("got %d entries beyond the applied index, error %v", len(entries), err)
	}
	if _, entries, err := n.group.ReadSettled(at-2, 1, func() {}); len(entries) != 1 || err != nil {
		t.Errorf("with a limit below the entry size: got %d entries and error %v, want 1 entry", len(entries), err)
	}
	if err := n.group.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	for _, index := range []uint64{0, 5} {
		if _, _, err := n.group.ReadSettled(index, 300, func() {}); !errors.Is(err, raft.ErrLogNotFound) {
			t.Errorf("after compacted entry %d: got %v, want ErrLogNotFound", index, err)
		}
	}
}

// TestReadSettledRejectsSnapshotPlaceholder resets the log during a read, as a snapshot install does. The placeholder
// has only an index and a term, and must not be returned as an entry.
func TestReadSettledRejectsSnapshotPlaceholder(t *testing.T) {
	n := newNode(t, "a").open().ready()
	defer func() { n.close() }()
	for i := range 10 {
		if err := n.propose(fmt.Sprint(i)).wait(t); err != nil {
			t.Fatal(err)
		}
	}
	last, read := n.group.Settled(), 0
	_, _, err := n.group.ReadSettled(last-3, 1<<20, func() {
		if read++; read == 2 {
			if err := n.log.Reset(last, 1); err != nil {
				t.Fatal(err)
			}
		}
	})
	if !errors.Is(err, raft.ErrLogNotFound) || read != 3 {
		t.Errorf("got %v, want ErrLogNotFound at the third entry", err)
	}
}
