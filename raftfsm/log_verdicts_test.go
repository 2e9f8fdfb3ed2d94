package raftfsm

import (
	"bytes"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/verdict"
)

func stopOf(index uint64, steps int64) verdict.Verdict {
	return verdict.Verdict{ID: verdict.ID{Index: index}, StopAt: steps}
}

// TestReplayReaderAttachesStops uses an entry with all optional parts, which must keep their meaning.
func TestReplayReaderAttachesStops(t *testing.T) {
	header := engine.Header{Level: verdict.Level, Clock: 5, Offset: 7, Origin: engine.Origin{Group: 3}}
	b := new(engine.Batch)
	b.Extension().EndedLedger = 9
	entry := b.Seal(header)
	log := newMemoryLog()
	must(t, log.StoreLogs([]*raft.Log{
		{Index: 1, Term: 1, Type: raft.LogCommand, Data: entry},
		{Index: 2, Term: 1, Type: raft.LogCommand, Data: entry},
		verdictEntry(stopOf(1, 40), 3, 1),
		verdictEntry(stopOf(2, 0), 4, 1),
		verdictEntry(stopOf(2, 50), 5, 1),
	}))
	read, err := ReplayReader(log, 0)
	must(t, err)
	for index, stops := range map[uint64][]verdict.Verdict{1: {stopOf(1, 40)}, 2: nil} {
		var l raft.Log
		must(t, read(index, &l))
		want := verdict.AppendFields(bytes.Clone(engine.ExtensionOf(entry)), stops)
		if got := engine.ExtensionOf(l.Data); !bytes.Equal(got, want) {
			t.Errorf("entry %d has the extension %x, want %x", index, got, want)
		}
		if got, commands, err := engine.DecodeHeader(l.Data); got != header || len(commands) > 0 || err != nil {
			t.Errorf("entry %d decodes as %+v, %x, %v, want %+v", index, got, commands, err, header)
		}
	}
}

// TestDiscardedEntriesLeaveEarlierVerdicts covers a sole member that takes back entry 6, behind which lies the verdict on entry 5.
func TestDiscardedEntriesLeaveEarlierVerdicts(t *testing.T) {
	var x logVerdicts
	x.init(newMemoryLog(), 0)
	x.add(verdictEntry(stopOf(3, 10), 4, 1), verdictEntry(stopOf(5, 20), 7, 1), verdictEntry(stopOf(6, 30), 8, 1))
	kept := x.verdictsToKeep(6, 2)
	if len(kept) != 1 || kept[0].Index != 6 || kept[0].Term != 2 || !bytes.Equal(kept[0].Data, stopOf(5, 20).Encode()) {
		t.Errorf("the log gets %+v, want only the verdict on entry 5, at index 6", kept)
	}
}

// blockedVoters returns three voters, of which the one in blocked stays in Apply until the test ends.
func blockedVoters(t *testing.T, maxInFlight int, blocked *atomic.Pointer[node]) (leader *node, others []*node) {
	release := make(chan struct{})
	_, leader, others = threeVoters(t, func(n *node) {
		n.opts.MaxInFlight, n.opts.Timeouts.Stuck = maxInFlight, 10*time.Millisecond
		n.engine.onApply = func(uint64, *engine.Batch) error {
			if blocked.Load() == n {
				<-release
			}
			return nil
		}
	})
	t.Cleanup(func() { close(release) }) // before the nodes close
	return leader, others
}

func TestFollowerWithABacklogLearnsOfTheAwaitedVerdict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var blocked atomic.Pointer[node]
		leader, others := blockedVoters(t, 1, &blocked)
		behind, quick := others[1].group, []*node{leader, others[0]}
		eventually(t, "the follower is current", behind.IsCurrent)
		blocked.Store(others[1])
		eventuallyCommits(t, quick, "w")
		time.Sleep(time.Second)
		for range 100 * (1 + barrierSlots) {
			eventuallyCommits(t, quick, "w")
		}
		time.Sleep(time.Second)
		awaited := behind.raft().CommitIndex() + 5
		if committed := leader.group.raft().CommitIndex(); awaited > committed {
			t.Fatalf("the follower holds back fewer than 5 of %d entries", committed)
		}
		behind.running.Load().judge.awaited.Store(awaited)
		eventually(t, "the verdict is committed on the follower", func() bool { return behind.raft().CommitIndex() >= awaited })
	})
}

// TestLeaderCommitsAVerdictBehindManyRounds proposes more single rounds behind a blocked entry than the FSM's queue holds.
func TestLeaderCommitsAVerdictBehindManyRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var blocked atomic.Pointer[node]
		leader, _ := blockedVoters(t, 1000, &blocked)
		g := leader.group
		blocked.Store(leader)
		for range 2 * maxUnsteppedLag {
			leader.propose("w")
			time.Sleep(2 * g.opts.Timeouts.Stuck) // the reaper would submit the round
		}
		var committed atomic.Bool
		go func() { committed.Store(g.commitVerdict(g.running.Load(), stopOf(1, 1)) == nil) }()
		eventually(t, "the verdict is committed", committed.Load)
	})
}
