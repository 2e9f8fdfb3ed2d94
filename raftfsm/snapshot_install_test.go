package raftfsm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/test/long"
)

// shortLog configures a node to retain almost no log below its checkpoint.
func shortLog(n *node) { n.opts.retain(1, maxPinBytes) }

// waitForLeader waits until one of the nodes serves as leader, and returns it.
func waitForLeader(t *testing.T, nodes []*node) (leader *node) {
	t.Helper()
	eventually(t, "a leader", func() bool {
		i := slices.IndexFunc(nodes, func(n *node) bool { return n.group.CanRead() })
		if i >= 0 {
			leader = nodes[i]
		}
		return i >= 0
	})
	return leader
}

// commit proposes a command on the current leader, and retries until it succeeds.
func commit(t *testing.T, nodes []*node, command string) {
	t.Helper()
	for {
		if err := waitForLeader(t, nodes).propose(command).wait(t); err == nil {
			return
		}
	}
}

// firstLogIndex returns the index of the first entry in the node's log.
func firstLogIndex(n *node) uint64 {
	first, _ := n.log.FirstIndex()
	return first
}

// TestSnapshotReplacesLongUncommittedTail installs a snapshot on a follower whose log extends beyond the snapshot's
// index with uncommitted entries. Raft's own InstallSnapshot gets stuck in this case.
func TestSnapshotReplacesLongUncommittedTail(t *testing.T) {
	synctest.Test(t, testSnapshotReplacesLongUncommittedTail)
}

func testSnapshotReplacesLongUncommittedTail(t *testing.T) {
	for {
		network, old, others := threeVoters(t, shortLog, func(n *node) {
			n.opts.Timeouts.Stuck = 5 * time.Millisecond // so that the gate keeps submitting batches without commits
		})
		all := append(slices.Clone(others), old)
		commit(t, all, "first")
		if !old.group.CanRead() {
			network.heal()
			continue
		}
		network.holdEntriesOf(raft.ServerAddress(old.opts.ID), false)
		var lost []*outcome
		for range 60 {
			lost = append(lost, old.propose("lost"))
		}
		eventually(t, "a long tail", func() bool {
			last, _ := old.log.LastIndex()
			return last > 50 || !old.group.CanRead()
		})
		network.isolate(raft.ServerAddress(old.opts.ID))
		commit(t, others, "second")
		for _, n := range others {
			eventually(t, "the write is applied", func() bool { return slices.Contains(n.engine.commands(), "second") })
			eventually(t, "a short log", func() bool { return n.group.Checkpoint() == nil && n.disk.ok && firstLogIndex(n) > 3 })
		}
		longer, _ := old.log.LastIndex()
		at := others[0].disk.index
		network.heal()
		eventually(t, "the old leader follows", func() bool {
			return slices.Equal(old.engine.commands(), waitForLeader(t, all).engine.commands())
		})
		commit(t, all, "third")
		for _, n := range all {
			eventually(t, "all agree", n.stateIs("first", "second", "third"))
			if err := n.fatal.Load(); err != nil {
				t.Fatal(*err)
			}
		}
		for _, o := range lost {
			if err := o.wait(t); err == nil {
				t.Fatal("a proposal succeeded although its entry was lost")
			}
			o.checkDoneOnce(t)
		}
		if longer <= at || old.engine.installed() == 0 {
			continue // leadership was lost too early for a long tail, on a slow machine
		}
		return
	}
}

// TestFollowerCatchesUpFromSnapshotUnderLoad checks that a follower installs a snapshot and catches up while the leader
// takes writes and frequent checkpoints. The leader must retain the entries that the follower needs next.
func TestFollowerCatchesUpFromSnapshotUnderLoad(t *testing.T) {
	synctest.Test(t, testFollowerCatchesUpFromSnapshotUnderLoad)
}

func testFollowerCatchesUpFromSnapshotUnderLoad(t *testing.T) {
	network, leader, others := threeVoters(t, shortLog)
	all := append(slices.Clone(others), leader)
	behind := others[0]
	network.isolate(raft.ServerAddress(behind.opts.ID))
	stop := make(chan struct{})
	var load sync.WaitGroup
	var mu sync.Mutex
	done := 0
	load.Go(func() {
		for i := 0; ; i++ {
			select {
			case <-stop:
				return
			case <-time.After(100 * time.Microsecond): // simulated time advances only if the load pauses
			}
			commit(t, []*node{leader, others[1]}, fmt.Sprint("load ", i))
			mu.Lock()
			done++
			mu.Unlock()
			if i%10 == 9 {
				for _, n := range []*node{leader, others[1]} {
					if err := n.group.Checkpoint(); err != nil && !strings.Contains(err.Error(), "cannot take snapshot now") {
						t.Error(err)
					}
				}
			}
		}
	})
	progress := func() int {
		mu.Lock()
		defer mu.Unlock()
		return done
	}
	eventually(t, "the log is cut", func() bool { return progress() > 40 })
	network.heal()
	eventually(t, "an install", func() bool { return behind.engine.installed() > 0 })
	at := progress()
	eventually(t, "the follower keeps up with the load", func() bool {
		return progress() > at+100 && len(behind.engine.commands()) > at+100
	})
	close(stop)
	load.Wait()
	for _, n := range all {
		eventually(t, "all agree", n.stateIs(waitForLeader(t, all).engine.commands()...))
		if err := n.fatal.Load(); err != nil {
			t.Fatal(*err)
		}
	}
	t.Logf("%d entries, %d installs", progress(), behind.engine.installed())
}

// isolatedFollower returns a follower without reachable peers. Its log has three commands, the last one after its
// checkpoint.
func isolatedFollower(t *testing.T) *node {
	n := newNode(t, "a").open().ready()
	for i := range 3 {
		if err := n.propose(fmt.Sprint("own ", i)).wait(t); err != nil {
			t.Fatal(err)
		}
		if i == 1 {
			if err := n.group.Checkpoint(); err != nil {
				t.Fatal(err)
			}
		}
	}
	n.close().resetProcess()
	n.disk.configuration = raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{
		{ID: "a", Address: "a"}, {ID: "b", Address: "b"}, {ID: "c", Address: "c"}}})
	n.open()
	t.Cleanup(func() { n.close() })
	return n
}

// makeSnapshot returns the offer and the stream of a snapshot with 100 commands at the given index.
func makeSnapshot(t testing.TB, term, index, termAtIndex uint64) (offered offer, stream []byte) {
	source := &fakeDisk{ok: true, index: index, term: termAtIndex, clock: 5,
		configuration: raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}, {ID: "b", Address: "b"}}})}
	for i := range 100 {
		source.state = append(source.state, fmt.Sprint("sent ", i))
	}
	p, err := openFakeEngine(source).PinCheckpoint()
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	if _, err := p.Write(&b); err != nil {
		t.Fatal(err)
	}
	return offer{shard: 7, term: term, index: index, termAtIndex: termAtIndex}, b.Bytes()
}

// sendSnapshot acts as the leader: it sends the offer and, if the node accepts, the stream. It returns the node's
// replies.
func sendSnapshot(t testing.TB, n *node, o offer, stream []byte) (replies []offerReply) {
	t.Helper()
	here, there := net.Pipe()
	served := make(chan struct{})
	go func() { n.group.ServeSnapshot(there); close(served) }()
	defer func() { <-served }()
	defer here.Close()
	if err := o.write(here); err != nil {
		t.Fatal(err)
	}
	v, err := readOfferReply(here)
	if err != nil {
		t.Fatal(err)
	}
	replies = append(replies, v)
	if v.kind != replySend {
		return replies
	}
	if _, err := here.Write(stream); err != nil {
		return replies
	}
	if v, err = readOfferReply(here); err == nil {
		replies = append(replies, v)
	}
	return replies
}

func replyKinds(replies []offerReply) (k []byte) {
	for _, v := range replies {
		k = append(k, v.kind)
	}
	return k
}

// TestTruncatedSnapshotStreamChangesNothing checks that a stream that ends at any offset, or a malformed offer, leaves
// the state, the log and the Raft instance unchanged.
func TestTruncatedSnapshotStreamChangesNothing(t *testing.T) {
	n := isolatedFollower(t)
	o, stream := makeSnapshot(t, 9, 50, 8)
	before, first := n.engine.commands(), firstLogIndex(n)
	last, _ := n.log.LastIndex()
	raftBefore := n.group.raft()
	for at := 0; at < len(stream); at += 1 + (long.RaceFactor-1)*7 {
		here, there := net.Pipe()
		served := make(chan struct{})
		go func() { n.group.ServeSnapshot(there); close(served) }()
		if err := o.write(here); err != nil {
			t.Fatal(err)
		}
		if v, err := readOfferReply(here); err != nil || v.kind != replySend {
			t.Fatal(v, err)
		}
		if _, err := here.Write(stream[:at]); err != nil {
			t.Fatal(err)
		}
		_ = here.Close()
		<-served
	}
	for _, opening := range [][]byte{nil, {offerVersion}, {offerVersion + 1}, bytes.Repeat([]byte{0xff}, offerSize)} {
		here, there := net.Pipe()
		go func() { _, _ = here.Write(opening); _ = here.Close() }()
		n.group.ServeSnapshot(there)
	}
	end, _ := n.log.LastIndex()
	if !slices.Equal(n.engine.commands(), before) || firstLogIndex(n) != first || end != last || n.group.raft() != raftBefore {
		t.Fatal("a truncated stream changed the replica")
	}
	if got := replyKinds(sendSnapshot(t, n, o, stream)); !slices.Equal(got, []byte{replySend, replyHave}) {
		t.Fatal(got)
	}
	if got := n.engine.commands(); len(got) != 100 || got[99] != "sent 99" || n.engine.AppliedIndex() != 50 {
		t.Fatal(n.engine.AppliedIndex(), got)
	}
}

// TestSnapshotOfferIsCheckedAgainstTermAndLog checks that a follower declines an offer with a stale term, the wrong
// shard or an index that it already has, and verifies its state after a valid install.
func TestSnapshotOfferIsCheckedAgainstTermAndLog(t *testing.T) {
	n := isolatedFollower(t)
	o, stream := makeSnapshot(t, 9, 50, 8)
	term, _ := stableUint64(n.opts.Stable, keyCurrentTerm)
	last, _ := n.log.LastIndex()
	var l raft.Log
	if err := n.log.GetLog(last, &l); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		offer offer
		want  offerReply
	}{
		{offer{7, term - 1, 50, 1}, offerReply{kind: replyStaleTerm, term: term}},
		{offer{7, 9, 2, 2}, offerReply{kind: replyHave, term: 9, index: n.disk.index}},
		{offer{7, 9, last, l.Term}, offerReply{kind: replyHave, term: 9, index: last}},
		{offer{8, 9, 50, 8}, offerReply{kind: replyFailed}},
	} {
		got := sendSnapshot(t, n, c.offer, nil)
		if got[0].reason = ""; len(got) != 1 || got[0] != c.want {
			t.Errorf("%+v: %+v, want %+v", c.offer, got, c.want)
		}
	}
	// The stream must match the offer.
	if got := replyKinds(sendSnapshot(t, n, offer{7, 9, 49, 8}, stream)); !slices.Equal(got, []byte{replySend}) {
		t.Fatal(got)
	}
	if n.engine.installed() > 0 {
		t.Fatal("a stream that differs from its offer was installed")
	}
	if got := replyKinds(sendSnapshot(t, n, o, stream)); !slices.Equal(got, []byte{replySend, replyHave}) {
		t.Fatal(got)
	}
	// The leader's term is persisted, the log holds only the placeholder, and Raft continues from it.
	if now, _ := stableUint64(n.opts.Stable, keyCurrentTerm); now != 9 {
		t.Fatalf("term %d", now)
	}
	last, _ = n.log.LastIndex()
	if err := n.log.GetLog(50, &l); err != nil || l.Term != 8 || last != 50 || firstLogIndex(n) != 50 {
		t.Fatal(l, last, err)
	}
	s := n.group.Stats()
	if s.State != "Follower" || s.Term != 9 || s.LastIndex != 50 || s.Durable != 50 || len(s.Servers) != 2 {
		t.Fatalf("%+v", s)
	}
	if got := sendSnapshot(t, n, o, nil); got[0].kind != replyHave || got[0].index != 50 {
		t.Fatalf("%+v", got)
	}
}

// TestSnapshotInstallInterruptsCheckpoint also checks that the interrupted Checkpoint call returns without an error.
func TestSnapshotInstallInterruptsCheckpoint(t *testing.T) {
	synctest.Test(t, testSnapshotInstallInterruptsCheckpoint)
}

func testSnapshotInstallInterruptsCheckpoint(t *testing.T) {
	network, leader, others := threeVoters(t, shortLog)
	all := append(slices.Clone(others), leader)
	commit(t, all, "x")
	n := others[0]
	eventually(t, "the follower applies the write", func() bool { return slices.Contains(n.engine.commands(), "x") })
	network.isolate(raft.ServerAddress(n.opts.ID))
	inCommit := make(chan struct{})
	var once sync.Once
	n.engine.onCommit = func(c *fakeCheckpoint) error {
		once.Do(func() { close(inCommit) })
		<-c.interrupted
		return errors.New("interrupted")
	}
	took := make(chan error, 1)
	go func() { took <- n.group.Checkpoint() }()
	select {
	case <-inCommit:
	case err := <-took:
		t.Fatal("the checkpoint did not begin: ", err)
	}
	for i := range 5 {
		commit(t, []*node{leader, others[1]}, fmt.Sprint("y", i))
	}
	for _, n := range []*node{leader, others[1]} {
		eventually(t, "a checkpoint", func() bool { return n.group.Checkpoint() == nil && firstLogIndex(n) > 5 })
	}
	network.heal()
	eventually(t, "an install", func() bool { return n.engine.installed() > 0 })
	if err := <-took; err != nil {
		t.Fatal(err)
	}
	eventually(t, "the follower catches up", n.stateIs(leader.engine.commands()...))
	n.engine.mu.Lock()
	defer n.engine.mu.Unlock()
	if n.engine.open != 0 || n.engine.cancelled == 0 {
		t.Fatalf("%d checkpoints open, %d cancelled", n.engine.open, n.engine.cancelled)
	}
}

// TestFailedSnapshotInstallKeepsOldState also checks that a retry succeeds.
func TestFailedSnapshotInstallKeepsOldState(t *testing.T) {
	n := isolatedFollower(t)
	n.engine.onInstall = func() error { return errors.New("full disk") }
	before := n.engine.commands()
	o, stream := makeSnapshot(t, 9, 50, 8)
	got := sendSnapshot(t, n, o, stream)
	if len(got) != 2 || got[1].kind != replyFailed || !strings.Contains(got[1].reason, "full disk") {
		t.Fatalf("%+v", got)
	}
	last, _ := n.log.LastIndex()
	if !slices.Equal(n.engine.commands(), before) || last >= 50 || n.group.State() != raft.Follower || n.fatal.Load() != nil {
		t.Fatal("a failed install has changed something")
	}
	n.engine.onInstall = nil
	if got := replyKinds(sendSnapshot(t, n, o, stream)); !slices.Equal(got, []byte{replySend, replyHave}) {
		t.Fatal(got)
	}
}

// TestHigherTermPreemptsSnapshotInstall checks that a second offer is rejected during an install, unless it has a
// higher term.
func TestHigherTermPreemptsSnapshotInstall(t *testing.T) {
	n := isolatedFollower(t)
	o, stream := makeSnapshot(t, 9, 50, 8)
	here, there := net.Pipe()
	served := make(chan struct{})
	go func() { n.group.ServeSnapshot(there); close(served) }()
	if err := o.write(here); err != nil {
		t.Fatal(err)
	}
	if _, err := readOfferReply(here); err != nil {
		t.Fatal(err)
	}
	if got := sendSnapshot(t, n, o, stream); got[0].kind != replyFailed || got[0].reason != errInstallInProgress.Error() {
		t.Fatalf("%+v", got)
	}
	o.term++
	if got := replyKinds(sendSnapshot(t, n, o, stream)); !slices.Equal(got, []byte{replySend, replyHave}) {
		t.Fatal(got)
	}
	<-served
	if _, err := here.Read(make([]byte, 1)); err == nil {
		t.Fatal("the earlier install's connection is still open")
	}
}

func TestCloseAbortsSnapshotInstall(t *testing.T) {
	n := isolatedFollower(t)
	o, _ := makeSnapshot(t, 9, 50, 8)
	here, there := net.Pipe()
	go n.group.ServeSnapshot(there)
	if err := o.write(here); err != nil {
		t.Fatal(err)
	}
	if _, err := readOfferReply(here); err != nil {
		t.Fatal(err)
	}
	n.close()
	if _, err := here.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	here, there = net.Pipe()
	go n.group.ServeSnapshot(there)
	if _, err := here.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
}

// TestStalledSnapshotSenderTimesOut checks that ServeSnapshot returns, so that it does not block the next sender.
func TestStalledSnapshotSenderTimesOut(t *testing.T) {
	synctest.Test(t, testStalledSnapshotSenderTimesOut)
}

func testStalledSnapshotSenderTimesOut(t *testing.T) {
	n := isolatedFollower(t)
	n.group.opts.Timeouts.Stall = 20 * time.Millisecond
	o, _ := makeSnapshot(t, 9, 50, 8)
	here, there := net.Pipe()
	defer here.Close()
	served := make(chan struct{})
	go func() { n.group.ServeSnapshot(there); close(served) }()
	if err := o.write(here); err != nil {
		t.Fatal(err)
	}
	if _, err := readOfferReply(here); err != nil {
		t.Fatal(err)
	}
	<-served
}

// TestLogPinsTrackFollowersAndCheckpoints checks that the log is pinned at the lowest index needed by an open
// checkpoint or a follower, until that follower has caught up.
func TestLogPinsTrackFollowersAndCheckpoints(t *testing.T) {
	c := newTestConfirmer(t, voter("self"), voter("b"), voter("c"))
	g := &Group{followers: c.followers}
	p, b := &g.pins, g.followers.get("b")
	b.pinLog(10)
	g.followers.get("c").pinLog(20)
	c.ackIndex("b", 500, 500+maxCaughtUpLag+1)
	c.ackIndex("c", 900, 900+maxCaughtUpLag)
	if atB, atC := b.progress().pinnedIndex, g.followers.get("c").progress().pinnedIndex; atB != 500 || atC != 0 {
		t.Fatalf("the pins are at %d and %d, want 500 and 0", atB, atC)
	}
	large := &raft.AppendEntriesRequest{PrevLogEntry: 500, LeaderCommitIndex: 510, Entries: []*raft.Log{{}}}
	b.update(func(p *progress) { p.recordAck(large, 0, false, true) })
	if at := b.progress().pinnedIndex; at != 501 {
		t.Fatalf("the pin of a follower that lacks a few large entries is at %d, want 501", at)
	}
	x := &openCheckpoint{}
	p.set(x, 0)
	if at := p.list(7); !slices.Equal(at, []uint64{7}) {
		t.Fatal("the log is not fully pinned while a checkpoint is being opened: ", at)
	}
	p.set(x, 300)
	if at := p.list(7); !slices.Equal(at, []uint64{300}) {
		t.Fatal(at)
	}
	p.remove(x)
	c.configure(voter("self"))
	g.followers.dropRemoved()
	withoutCheckpoint := &snapshotStore{engine: openFakeEngine(&fakeDisk{}), pins: p}
	if _, _, err := withoutCheckpoint.Open(""); err == nil {
		t.Fatal("Open ignored the error")
	}
	if g.isLogPinned() {
		t.Fatal("the log is still pinned")
	}
}

// TestLogRetentionFollowsByteLimits checks that replicas retain keepBytes of log below a checkpoint, that the leader
// retains pinBytes while a follower catches up and is a member, and that CutLogTo lowers the limit.
func TestLogRetentionFollowsByteLimits(t *testing.T) {
	synctest.Test(t, testLogRetentionFollowsByteLimits)
}

func testLogRetentionFollowsByteLimits(t *testing.T) {
	_, leader, others := threeVoters(t, func(n *node) {
		n.opts.retain(1000, 3000)
		n.opts.DialSnapshot = nil
	})
	all := append(slices.Clone(others), leader)
	for i := range 50 {
		commit(t, all, fmt.Sprintf("%0100d", i))
	}
	// Entries are about 130 bytes each.
	kept := func(n *node) uint64 {
		t.Helper()
		eventually(t, "a checkpoint", func() bool { return n.group.Checkpoint() == nil && n.disk.index > 40 })
		if since := n.group.LogSinceCheckpoint(); since < 0 || since > n.log.Bytes()-n.log.BytesBelow(n.disk.index) {
			t.Fatalf("%d bytes since the checkpoint", since)
		}
		return n.disk.index - firstLogIndex(n)
	}
	for _, n := range all {
		eventually(t, "all is applied", func() bool { return len(n.engine.commands()) == 50 })
		if got := kept(n); got < 6 || got > 12 || n.group.LogKept() != 1000 {
			t.Fatalf("%d entries are kept", got)
		}
	}
	leader = waitForLeader(t, all)
	if err := leader.group.AddNonvoter("absent", "absent", 0); err != nil {
		t.Fatal(err)
	}
	leader.group.followers.get("absent").pinLog(firstLogIndex(leader))
	if got := leader.group.LogKept(); got != 3000 {
		t.Fatalf("%d bytes may be retained for a lagging follower, want 3000", got)
	}
	for i := range 50 {
		commit(t, []*node{leader}, fmt.Sprintf("%0100d", i))
	}
	before := leader.disk.index
	eventually(t, "a checkpoint", func() bool { return leader.group.Checkpoint() == nil && leader.disk.index > before })
	if got := leader.disk.index - firstLogIndex(leader); got < 18 || got > 30 {
		t.Fatalf("%d entries are retained for a lagging follower, want 18 to 30", got)
	}
	if err := errors.Join(leader.group.RemoveServer("absent", 0), leader.group.CutLog()); err != nil {
		t.Fatal(err)
	}
	if got := leader.disk.index - firstLogIndex(leader); got < 6 || got > 12 {
		t.Fatalf("%d entries are kept", got)
	}
	if err := leader.group.CutLogTo(300); err != nil {
		t.Fatal(err)
	}
	if got := leader.disk.index - firstLogIndex(leader); got < 1 || got > 4 {
		t.Fatalf("%d entries are kept in 300 bytes", got)
	}
}

// TestSoleReplicaRetainsNoLogBelowCheckpoint checks that the log begins with the entry at the checkpoint.
func TestSoleReplicaRetainsNoLogBelowCheckpoint(t *testing.T) {
	n := newNode(t, "a").open().ready()
	defer n.close()
	for i := range 50 {
		if err := n.propose(fmt.Sprint(i)).wait(t); err != nil {
			t.Fatal(err)
		}
	}
	if err := n.group.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	if first := firstLogIndex(n); first != n.disk.index || n.group.LogKept() != 0 {
		t.Fatalf("the log is kept from %d, the checkpoint is at %d", first, n.disk.index)
	}
}

// TestNewReplicaStartsFromSnapshot checks that an empty replica gets its state and the configuration from a snapshot.
func TestNewReplicaStartsFromSnapshot(t *testing.T) {
	synctest.Test(t, testNewReplicaStartsFromSnapshot)
}

func testNewReplicaStartsFromSnapshot(t *testing.T) {
	network, leader, others := threeVoters(t, shortLog)
	all := append(slices.Clone(others), leader)
	for i := range 10 {
		commit(t, all, fmt.Sprint(i))
	}
	for _, n := range all {
		eventually(t, "a checkpoint", func() bool { return n.group.Checkpoint() == nil && firstLogIndex(n) > 5 })
	}
	_, inner := raft.NewInmemTransportWithTimeout("d", time.Second)
	n := newNode(t, "d")
	shortLog(n)
	n.opts.Bootstrap, n.opts.Timeouts, n.opts.Transport = nil, shortTimeouts, &faultyTransport{inner, network}
	n.open()
	t.Cleanup(func() { n.close() })
	for _, m := range all {
		other := m.opts.Transport.(*faultyTransport)
		inner.Connect(other.LocalAddr(), other.InmemTransport)
		other.Connect("d", inner)
	}
	network.mu.Lock()
	network.nodes["d"] = n
	network.mu.Unlock()
	eventually(t, "the new replica is added", func() bool {
		return waitForLeader(t, all).group.raft().AddNonvoter("d", "d", 0, 0).Error() == nil
	})
	commit(t, all, "last")
	eventually(t, "the new replica catches up", func() bool { return slices.Equal(n.engine.commands(), waitForLeader(t, all).engine.commands()) })
	if n.engine.installed() == 0 || len(n.engine.commands()) != 11 {
		t.Fatalf("%d installs, %q", n.engine.installed(), n.engine.commands())
	}
	eventually(t, "the new replica has the configuration", func() bool { return len(n.group.Stats().Servers) == 4 })
}
