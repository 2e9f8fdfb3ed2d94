package raftfsm

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/engine"
)

// directNode is a group with one member that may commit directly. It has a real log, which rejects gaps and overlaps.
type directNode struct {
	*node
	onStore atomic.Pointer[func() error]
}

// hookedLog calls the node's onStore before each append.
type hookedLog struct {
	*aof.ShardLog
	node *directNode
}

func (l hookedLog) StoreLogs(logs []*raft.Log) error {
	if hook := l.node.onStore.Load(); hook != nil {
		if err := (*hook)(); err != nil {
			return err
		}
	}
	return l.ShardLog.StoreLogs(logs)
}

func newDirectNode(t *testing.T) *directNode {
	log, err := aof.Open(aof.Options{FS: vfs.NewMem(), Dir: "log", Policy: aof.No, SegmentSize: 1 << 20, Ticks: make(chan time.Time), BootID: "boot"})
	if err != nil {
		t.Fatal(err)
	}
	n := &directNode{node: newNode(t, "a")}
	n.opts.DirectCommits = true
	n.opts.Log = hookedLog{log.Shard(7), n}
	n.open().ready()
	t.Cleanup(func() {
		n.close()
		if err := log.Close(); err != nil {
			t.Error(err)
		}
		if err := n.fatal.Load(); err != nil {
			t.Errorf("fatal error: %v", *err)
		}
	})
	return n
}

// reopen restarts the group on the same log and checkpoint.
func (n *directNode) reopen() {
	log := n.close().opts.Log
	n.resetProcess()
	n.opts.Log = log
	n.open().ready()
}

func (n *directNode) inSession() bool {
	n.group.gate.mu.Lock()
	defer n.group.gate.mu.Unlock()
	return n.group.gate.mu.direct != nil
}

// write commits one command. If the group accepts the offer, the calling goroutine does the commit.
func (n *directNode) write(command string, offerInline bool) (inline bool, err error) {
	b := &engine.Batch{Replies: &replyRecorder{}}
	b.AddWrite(setCommand, 0, [][]byte{[]byte(command)})
	result := make(chan error, 2)
	p := &Proposal{Batch: b, Done: func(_ *Proposal, err error) { result <- err }}
	var commit func()
	if offerInline {
		p.Inline = func(c func()) { commit = c }
	}
	n.group.Propose(p)
	if commit != nil {
		commit()
	}
	return commit != nil, <-result
}

// mustWrite commits count commands and returns them.
func (n *directNode) mustWrite(prefix string, count int) (commands []string) {
	n.t.Helper()
	for i := range count {
		commands = append(commands, prefix+strconv.Itoa(i))
		if _, err := n.write(commands[i], i%2 == 0); err != nil {
			n.t.Fatalf("write %s: %v", commands[i], err)
		}
	}
	return commands
}

func (n *directNode) wantCommands(want []string) {
	n.t.Helper()
	if got := n.engine.commands(); !slices.Equal(got, want) {
		n.t.Fatalf("applied commands: got %v, want %v", got, want)
	}
}

func TestDirectCommitsAreReportedAndReplayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newDirectNode(t)
		want := n.mustWrite("a", 2*reportInterval+10)
		synctest.Wait()
		if inline, err := n.write("inline", true); !inline || err != nil {
			t.Fatalf("write: inline %v, error %v; want an inline commit", inline, err)
		}
		synctest.Wait()
		applied, known := n.engine.AppliedIndex(), n.group.raft().LastIndex()
		if known >= applied || applied-known > reportInterval {
			t.Errorf("Raft knows of entry %d of %d; want it to lag by 1 to %d entries", known, applied, reportInterval)
		}
		if s := n.group.Stats(); s.LastIndex != applied || s.Committed != applied {
			t.Errorf("Stats: last index %d, committed %d; want %d", s.LastIndex, s.Committed, applied)
		}
		n.reopen()
		n.wantCommands(append(want, "inline"))
	})
}

func TestCheckpointIncludesDirectCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newDirectNode(t)
		want := n.mustWrite("a", 5)
		if err := n.group.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		if index, _, _, _, _ := n.engine.Durable(); index != n.engine.AppliedIndex() {
			t.Errorf("checkpoint at %d, want %d", index, n.engine.AppliedIndex())
		}
		want = append(want, n.mustWrite("b", 5)...)
		if !n.inSession() {
			t.Error("direct commits did not resume after the checkpoint")
		}
		n.reopen()
		n.wantCommands(want)
	})
}

func TestDirectCommitsContinueDuringACheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newDirectNode(t)
		want := n.mustWrite("a", 5)
		index := n.engine.AppliedIndex()
		release, result := make(chan struct{}), make(chan error)
		n.engine.onCommit = func(*fakeCheckpoint) error { <-release; return nil }
		go func() { result <- n.group.Checkpoint() }()
		synctest.Wait()
		want = append(want, n.mustWrite("b", 5)...)
		direct := n.inSession()
		close(release)
		if err := <-result; err != nil {
			t.Fatal(err)
		}
		if durable, _, _, _, _ := n.engine.Durable(); durable != index || !direct {
			t.Errorf("checkpoint at %d, direct commits during it: %v; want %d and true", durable, direct, index)
		}
		n.reopen()
		n.wantCommands(want)
	})
}

func TestDirectCommitsEndWhenALearnerJoins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newDirectNode(t)
		want, instance := n.mustWrite("a", 5), n.group.raft()
		if err := n.group.AddNonvoter("b", "b", 0); err != nil {
			t.Fatal(err)
		}
		n.wantCommands(append(want, n.mustWrite("b", 5)...))
		if n.inSession() || n.group.raft() != instance || instance.LastIndex() != n.engine.AppliedIndex() {
			t.Errorf("in session: %v, Raft restarted: %v, Raft's last index %d of %d; want all entries in the same Raft",
				n.inSession(), n.group.raft() != instance, instance.LastIndex(), n.engine.AppliedIndex())
		}
	})
}

func TestDirectCommitsResumeAfterFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newDirectNode(t)
		want := n.mustWrite("a", 5)
		var failures atomic.Int32
		full := func() error {
			if failures.Add(1) <= 2 { // the direct append, and Raft's
				return aof.ErrNoRoom
			}
			return nil
		}
		n.onStore.Store(&full)
		if _, err := n.write("rejected", true); !errors.Is(err, ErrNoRoom) {
			t.Fatalf("write: got %v, want ErrNoRoom", err)
		}
		n.ready()
		want = append(want, n.mustWrite("b", 5)...)
		n.reopen()
		n.wantCommands(want)
	})
}

// TestElectionKeepsUnreportedDirectCommits forces an election, which makes Raft append an entry at an index that a
// direct commit has already used. No write may be lost.
func TestElectionKeepsUnreportedDirectCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newDirectNode(t)
		want, instance := n.mustWrite("a", 5), n.group.raft()
		if err := n.group.sentry.startElection("a"); err != nil {
			t.Fatal(err)
		}
		eventually(t, "a new Raft instance serves", func() bool { return n.group.raft() != instance && n.group.CanRead() })
		want = append(want, n.mustWrite("b", 5)...)
		n.wantCommands(want)
		n.reopen()
		n.wantCommands(want)
	})
}

// TestWorkerCommitsRoundOfDelayedProposer checks that later writes complete although the proposer delays its inline
// commit, as when it blocks on another shard.
func TestWorkerCommitsRoundOfDelayedProposer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newDirectNode(t)
		want := n.mustWrite("a", 3)
		synctest.Wait()
		b := &engine.Batch{Replies: &replyRecorder{}}
		b.AddWrite(setCommand, 0, [][]byte{[]byte("delayed")})
		var commit func()
		n.group.Propose(&Proposal{Batch: b, Done: func(*Proposal, error) {}, Inline: func(c func()) { commit = c }})
		next := n.propose("next")
		time.Sleep(time.Second)
		completed := next.doneCalls.Load() == 1
		commit()
		if err := next.wait(t); err != nil || !completed {
			t.Errorf("the next write completed before the proposer's commit: %v, with error %v; want true and nil", completed, err)
		}
		n.wantCommands(append(want, "delayed", "next"))
	})
}

func TestHoldBlocksDirectCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newDirectNode(t)
		n.mustWrite("a", 3)
		hold, err := n.group.Hold(MaxHold)
		if err != nil {
			t.Fatal(err)
		}
		before, held := n.engine.AppliedIndex(), n.propose("held")
		synctest.Wait()
		index, _, err := n.group.Mark(context.Background(), hold, 0, func() {})
		if err != nil || index != before+1 {
			t.Errorf("Mark: index %d, error %v; want index %d", index, err, before+1)
		}
		if err := held.wait(t); err != nil {
			t.Error(err)
		}
	})
}

// TestDirectCommitsSurviveRandomFaults runs writers concurrently with checkpoints, elections and failing appends. Each
// acknowledged write must be applied once and in order, also after a restart.
func TestDirectCommitsSurviveRandomFaults(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	c := &faultSource{random: rand.New(rand.NewPCG(seed, 0))}
	n := newDirectNode(t)
	flaky := func() error {
		if c.oneIn(300) {
			return errInjected
		}
		return nil
	}
	n.onStore.Store(&flaky)

	acknowledged := make([][]string, 4)
	var writers sync.WaitGroup
	for w := range acknowledged {
		writers.Go(func() {
			for i := 0; len(acknowledged[w]) < 1000; i++ {
				command := strconv.Itoa(w) + "-" + strconv.Itoa(i)
				if _, err := n.write(command, c.oneIn(2)); err == nil {
					acknowledged[w] = append(acknowledged[w], command)
				}
				switch c.below(400) {
				case 0:
					_ = n.group.Checkpoint() // fails during a restart of Raft
				case 1:
					_ = n.group.sentry.startElection("a") // likewise
				}
			}
		})
	}
	writers.Wait()
	c.off.Store(true)
	eventually(t, "a last write", func() bool { _, err := n.write("last", false); return err == nil })

	applied := n.engine.commands()
	positions := map[string]int{}
	for i, command := range applied {
		if positions[command] != 0 && command != "last" {
			t.Fatalf("%s was applied twice", command)
		}
		positions[command] = i + 1
	}
	for _, commands := range acknowledged {
		previous := 0
		for _, command := range commands {
			if positions[command] <= previous {
				t.Fatalf("%s was acknowledged, but has position %d after %d (0 means lost)", command, positions[command], previous)
			}
			previous = positions[command]
		}
	}
	n.reopen()
	n.wantCommands(applied)
}
