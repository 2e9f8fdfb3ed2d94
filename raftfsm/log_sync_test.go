package raftfsm

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/raftfsm/reads"
)

// progressTransport is a faultyTransport that records the leaderProgress of the last heartbeat that it sent.
type progressTransport struct {
	*faultyTransport
	progress atomic.Pointer[leaderProgress]
}

func (w *progressTransport) AppendEntries(id raft.ServerID, to raft.ServerAddress, q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error {
	if p, ok := cutProgress(new(*q)); ok {
		w.progress.Store(&p)
	}
	return w.faultyTransport.AppendEntries(id, to, q, a)
}

// diskVoter is a replica with a real log, on a disk whose syncs take simulated time.
type diskVoter struct {
	*node
	fs        *vfs.MemFS
	aof       *aof.Log
	transport *progressTransport
	syncTime  atomic.Int64
	stall     ioStall // blocks syncs
	full      atomic.Bool
}

func (v *diskVoter) inject(op errorfs.Op) error {
	switch {
	case op.Kind == errorfs.OpFileSyncData:
		v.stall.wait()
		time.Sleep(time.Duration(v.syncTime.Load()))
	case op.Kind == errorfs.OpFileWriteAt && v.full.Load():
		return syscall.ENOSPC
	}
	return nil
}

func openTestLog(t *testing.T, fs vfs.FS) *aof.Log {
	t.Helper()
	l, err := aof.Open(aof.Options{FS: fs, Dir: "log", SegmentSize: 128 << 10, Ticks: make(chan time.Time), Fatal: func(err error) { t.Error(err) }})
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// withDisk returns a change that makes a node a diskVoter, which it adds to byNode.
func withDisk(t *testing.T, byNode map[*node]*diskVoter) func(*node) {
	return func(n *node) {
		v := &diskVoter{node: n, fs: vfs.NewCrashableMem(), transport: &progressTransport{faultyTransport: n.opts.Transport.(*faultyTransport)}}
		v.aof = openTestLog(t, errorfs.Wrap(v.fs, errorfs.InjectorFunc(v.inject)))
		t.Cleanup(func() { _ = v.aof.Close() })
		n.opts.Log, n.opts.Sync, n.opts.Transport = v.aof.Shard(7), v.aof.Sync, v.transport
		n.opts.Timeouts = Timeouts{}
		byNode[n] = v
	}
}

// diskVoters starts three voters with open pipelines and the given sync times. The leader is the first.
func diskVoters(t *testing.T, syncTimes ...time.Duration) (net *network, voters []*diskVoter) {
	byNode := map[*node]*diskVoter{}
	net, leader, others := threeVoters(t, withDisk(t, byNode), withLinks(t, false))
	time.Sleep(time.Second)
	for i, n := range append([]*node{leader}, others...) {
		voters = append(voters, byNode[n])
		byNode[n].syncTime.Store(int64(syncTimes[i]))
	}
	voters[0].timeWrite(t, "first") // shows which followers are voters
	time.Sleep(20 * time.Millisecond)
	return net, voters
}

// timeWrite commits a command and returns the simulated time that this took.
func (v *diskVoter) timeWrite(t *testing.T, command string) time.Duration {
	t.Helper()
	began := time.Now()
	if err := v.propose(command).wait(t); err != nil {
		t.Fatalf("%.20s: %v", command, err)
	}
	return time.Since(began)
}

// hasSynced reports whether the command would be in the log after a power failure.
func (v *diskVoter) hasSynced(t *testing.T, command string) bool {
	l := openTestLog(t, v.fs.CrashClone(vfs.CrashCloneCfg{}))
	defer l.Close()
	var e raft.Log
	for index, _ := l.Shard(7).LastIndex(); l.Shard(7).GetLog(index, &e) == nil; index-- {
		if endsWithCommand(e.Data, command) {
			return true
		}
	}
	return false
}

func TestLeaderSyncOverlapsFollowerSyncs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const sync = time.Millisecond
		_, voters := diskVoters(t, sync, sync, sync)
		for i := range 20 {
			if took := voters[0].timeWrite(t, fmt.Sprint("small", i)); took != sync {
				t.Fatalf("write %d took %v, want %v", i, took, sync)
			}
			synctest.Wait()
		}
		time.Sleep(20 * time.Millisecond)
		if took := voters[0].timeWrite(t, strings.Repeat("x", 32<<10)); took != sync {
			t.Errorf("a large write took %v, want %v", took, sync)
		}
	})
}

func TestAcknowledgedWritesAreSyncedOnAQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, voters := diskVoters(t, 0, 0, 0)
		random := rand.New(rand.NewPCG(1, 2))
		for i := range 40 {
			for _, v := range voters {
				v.syncTime.Store(random.Int64N(int64(time.Millisecond)))
			}
			command, copies := fmt.Sprintf("<%d>", i), 0
			voters[0].timeWrite(t, command)
			for _, v := range voters { // no simulated time passes here, so no further sync ends
				if v.hasSynced(t, command) {
					copies++
				}
			}
			if copies < 2 {
				t.Fatalf("write %d was acknowledged with %d synced copies, want at least 2", i, copies)
			}
		}
	})
}

// TestFollowersAcknowledgeAfterTheirSync checks rule S1 on the link and on Raft's transport. Raft itself goes on during the sync, so
// the follower answers reads.
func TestFollowersAcknowledgeAfterTheirSync(t *testing.T) {
	const sync = 50 * time.Millisecond
	for _, command := range []string{"small", strings.Repeat("x", maxPipelinedBytes)} {
		synctest.Test(t, func(t *testing.T) {
			_, voters := diskVoters(t, 0, 0, 0)
			leader, f := voters[0], voters[1]
			leader.group.Expedite()
			leader.timeWrite(t, "committed")
			synctest.Wait()
			f.syncTime.Store(int64(sync))
			voters[2].syncTime.Store(int64(sync))
			began, write := time.Now(), leader.propose(command)
			synctest.Wait()
			if v := f.followerRead(); len(command) < 10 && (v != reads.Indexed || !f.hasApplied("committed") || time.Since(began) > 0) {
				t.Errorf("verdict %d after %v, want a read index during the sync", v, time.Since(began))
			}
			if err := write.wait(t); err != nil || time.Since(began) < sync || !f.hasSynced(t, command) && !voters[2].hasSynced(t, command) {
				t.Errorf("a write of %d bytes has ended after %v with %v, want a follower's sync first", len(command), time.Since(began), err)
			}
		})
	}
}

func TestSuspicionLastsUntilTheMissingEntriesAreSynced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, voters := diskVoters(t, 0, 0, 0)
		f := voters[1]
		release := f.stall.begin()
		defer release()
		voters[0].timeWrite(t, "unsynced")
		time.Sleep(2 * commitNoticeDelay)
		f.group.NoteRollback()
		if time.Sleep(time.Second); !f.hasApplied("unsynced") || !f.group.MayHaveForgotten() {
			t.Errorf("the follower has applied %q, and is suspect: %t; want the entry and true", f.engine.commands(), f.group.MayHaveForgotten())
		}
		release()
		eventually(t, "the suspicion ends", func() bool { return !f.group.MayHaveForgotten() })
	})
}

// TestEntryUnsyncedOnLeaderIsCommittedBySuccessor stalls the leader's sync for the rest of its term. The followers
// already have the entry, so the next leader commits it.
func TestEntryUnsyncedOnLeaderIsCommittedBySuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, voters := diskVoters(t, 0, 0, 0)
		leader := voters[0]
		release := leader.stall.begin()
		defer release()
		last := leader.group.LastIndex()
		o := leader.propose("early")
		time.Sleep(defaultHeartbeat)
		for i, v := range voters {
			if got := v.hasSynced(t, "early"); got != (i > 0) || slices.Contains(v.engine.commands(), "early") {
				t.Errorf("voter %d: synced %v, applied %q", i, got, v.engine.commands())
			}
		}
		if got := leader.group.LastIndex(); got != last { // which a follower must have for a transfer
			t.Errorf("LastIndex is %d during the sync, want %d", got, last)
		}
		if got, want := *leader.transport.progress.Load(), (leaderProgress{last + 1, last}); got != want {
			t.Errorf("heartbeats report %+v, want %+v", got, want)
		}
		if err := o.wait(t); !errors.Is(err, ErrIndeterminate) {
			t.Fatalf("got %v, want ErrIndeterminate", err)
		}
		eventuallyCommits(t, []*node{voters[1].node, voters[2].node}, "next")
		release()
		for _, v := range voters {
			eventually(t, "all apply both writes", v.stateIs("first", "early", "next"))
		}
	})
}

func TestEntryWithoutRoomReachesNoFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, voters := diskVoters(t, 0, 0, 0)
		voters[0].full.Store(true)
		if err := voters[0].propose("refused").wait(t); !errors.Is(err, ErrNoRoom) {
			t.Fatalf("got %v, want ErrNoRoom", err)
		}
		voters[0].full.Store(false)
		eventuallyCommits(t, []*node{voters[0].node, voters[1].node, voters[2].node}, "next")
		for _, v := range voters {
			eventually(t, "all apply only the accepted writes", v.stateIs("first", "next"))
		}
	})
}

func TestReplicationResumesAfterAFailedPipelinedRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, voters := diskVoters(t, 0, 0, 0)
		net.isolate(raft.ServerAddress(voters[1].opts.ID))
		voters[0].timeWrite(t, "missed")
		net.heal()
		eventually(t, "the follower catches up", voters[1].stateIs("first", "missed"))
	})
}

// TestFormerLeaderEntersNoTermDuringItsSync checks rule S4. In the next term, Raft would acknowledge the entry without storing it again.
func TestFormerLeaderEntersNoTermDuringItsSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, voters := diskVoters(t, 0, 0, 0)
		leader, term := voters[0], voters[0].group.Term()
		release := leader.stall.begin()
		defer release()
		leader.propose("unsynced")
		time.Sleep(defaultHeartbeat)
		eventuallyCommits(t, []*node{voters[1].node, voters[2].node}, "next")
		time.Sleep(time.Second)
		if got := leader.group.sentry.fence.term.Load(); got != term {
			t.Errorf("the former leader has stored term %d during its sync in term %d", got, term)
		}
		release()
		eventually(t, "it catches up", leader.stateIs("first", "unsynced", "next"))
	})
}

func TestFailedSyncOfTheLeaderCountsNoAcknowledgement(t *testing.T) {
	c := newTestConfirmer(t, voter("self"), voter("a"))
	go c.followers.logSync.run()
	defer c.followers.logSync.close()
	c.followers.logSync.start(11, func() error { return aof.ErrDead })
	for _, path := range allPaths {
		x := exchange{path: path, request: entryRequest()}
		err := c.followers.get("a").acknowledged(&x, &raft.AppendEntriesResponse{Term: 3, Success: true}, nil, nil)
		if match := c.followers.get("a").progress().matchIndex; !errors.Is(err, aof.ErrDead) || match != 0 {
			t.Errorf("path %d: got %v and the match index %d", path, err, match)
		}
	}
}
