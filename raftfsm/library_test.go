package raftfsm

import (
	"errors"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// Each test in this file checks one row of the table of assumptions in DESIGN.md, against hashicorp/raft without any of
// Larder's wrappers. If one fails with another version of the library, the code that the row names needs a review.

// bareRaft is the library's replica "a". It is its own transport, and answers for the other members: by default they grant
// every vote and accept every entry. The hooks must be set before start.
type bareRaft struct {
	*raft.Raft
	Transport
	t         *testing.T
	store     *bareStore
	snapshots raft.SnapshotStore
	inbox     chan raft.RPC
	ended     chan struct{} // closed when the test ends

	onAppend   func(to raft.ServerID, q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error
	onPreVote  func(q *raft.RequestPreVoteRequest) (granted bool)
	onVote     func(q *raft.RequestVoteRequest)
	onSnapshot func(data io.Reader)
	pipeline   raft.AppendPipeline
	blocksFSM  bool // no command is applied until the test ends
}

// bareStore is a log and a stable store whose writes a test can delay or fail.
type bareStore struct {
	*raft.InmemStore
	onStore func([]*raft.Log) error
	onSet   func(key []byte) error
}

func (s *bareStore) StoreLogs(logs []*raft.Log) error {
	if s.onStore != nil {
		if err := s.onStore(logs); err != nil {
			return err
		}
	}
	return s.InmemStore.StoreLogs(logs)
}

func (s *bareStore) SetUint64(key []byte, v uint64) error {
	if s.onSet != nil {
		if err := s.onSet(key); err != nil {
			return err
		}
	}
	return s.InmemStore.SetUint64(key, v)
}

// bareFSM is the state machine of a bareRaft.
type bareFSM struct {
	raft.MockFSM
	owner *bareRaft
}

func (f *bareFSM) Apply(*raft.Log) any {
	if f.owner.blocksFSM {
		<-f.owner.ended
	}
	return nil
}

// testBareRaft runs a test in simulated time.
func testBareRaft(t *testing.T, test func(t *testing.T, r *bareRaft)) {
	synctest.Test(t, func(t *testing.T) {
		test(t, &bareRaft{t: t, Transport: NewLoopback("a"), store: &bareStore{InmemStore: raft.NewInmemStore()},
			snapshots: raft.NewInmemSnapshotStore(), inbox: make(chan raft.RPC), ended: make(chan struct{})})
	})
}

// start starts the replica as a follower in term 1, in a group with the given other members. Its timeouts are one second.
func (r *bareRaft) start(others ...raft.Server) {
	r.t.Helper()
	c := raft.DefaultConfig()
	c.LocalID, c.LogOutput, c.TrailingLogs = "a", io.Discard, 0
	servers := append([]raft.Server{voter("a")}, others...)
	for i := range servers {
		servers[i].Address = raft.ServerAddress(servers[i].ID)
	}
	must(r.t, raft.BootstrapCluster(c, r.store.InmemStore, r.store.InmemStore, r.snapshots, r, raft.Configuration{Servers: servers}))
	var err error
	r.Raft, err = raft.NewRaft(c, &bareFSM{owner: r}, r.store, r.store, r.snapshots, r)
	must(r.t, err)
	r.t.Cleanup(func() {
		close(r.ended)
		must(r.t, r.Shutdown().Error())
	})
}

// lead starts the replica and waits until it leads, in term 2. Its log then ends at index 2.
func (r *bareRaft) lead(others ...raft.Server) {
	r.start(others...)
	<-r.LeaderCh()
	synctest.Wait()
}

// receive passes a request to the replica, and returns a channel for its response.
func (r *bareRaft) receive(command any) <-chan raft.RPCResponse {
	response := make(chan raft.RPCResponse, 1)
	select {
	case r.inbox <- raft.RPC{Command: command, RespChan: response}:
	case <-r.ended:
	}
	return response
}

// accepts reports whether the replica accepts a request from its leader "b" in term 1.
func (r *bareRaft) accepts(q raft.AppendEntriesRequest) bool {
	q.RPCHeader, q.Term = peerHeader("b"), 1
	return (<-r.receive(&q)).Response.(*raft.AppendEntriesResponse).Success
}

func (r *bareRaft) Consumer() <-chan raft.RPC { return r.inbox }

func (r *bareRaft) AppendEntries(id raft.ServerID, _ raft.ServerAddress, q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error {
	*a = raft.AppendEntriesResponse{Term: q.Term, Success: true}
	if r.onAppend != nil {
		return r.onAppend(id, q, a)
	}
	return nil
}

func (r *bareRaft) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	if r.pipeline == nil {
		return nil, raft.ErrPipelineReplicationNotSupported
	}
	return r.pipeline, nil
}

func (r *bareRaft) RequestPreVote(_ raft.ServerID, _ raft.ServerAddress, q *raft.RequestPreVoteRequest, a *raft.RequestPreVoteResponse) error {
	*a = raft.RequestPreVoteResponse{RPCHeader: raft.RPCHeader{Addr: suspectMarker}, Term: q.Term, Granted: r.onPreVote == nil || r.onPreVote(q)}
	return nil
}

func (r *bareRaft) RequestVote(_ raft.ServerID, _ raft.ServerAddress, q *raft.RequestVoteRequest, a *raft.RequestVoteResponse) error {
	if r.onVote != nil {
		r.onVote(q)
	}
	*a = raft.RequestVoteResponse{RPCHeader: raft.RPCHeader{Addr: suspectMarker}, Term: q.Term, Granted: true}
	return nil
}

func (r *bareRaft) InstallSnapshot(_ raft.ServerID, _ raft.ServerAddress, q *raft.InstallSnapshotRequest, a *raft.InstallSnapshotResponse, data io.Reader) error {
	r.onSnapshot(data)
	*a = raft.InstallSnapshotResponse{Term: q.Term, Success: true}
	return nil
}

func commandsFrom(index uint64, n int) (entries []*raft.Log) {
	for i := range uint64(n) {
		entries = append(entries, &raft.Log{Index: index + i, Term: 1})
	}
	return entries
}

func TestRaftStillReadsTheReplacedLease(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		r.onAppend = func(raft.ServerID, *raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error {
			return errUnreachable
		}
		r.lead()
		setLease(r.Raft, time.Hour)
		if err := r.ReloadConfig(r.ReloadableConfig()); err == nil || !strings.Contains(err.Error(), "LeaderLeaseTimeout") {
			t.Errorf("ReloadConfig returned %v, want a refusal of the replaced lease", err)
		}
		r.AddVoter("unreachable", "unreachable", 0, 0)
		time.Sleep(time.Minute)
		if state := r.State(); state != raft.Leader {
			t.Errorf("a leader without a quorum has become a %v within its lease", state)
		}
	})
}

func TestRaftFuturesStillEndWithTheGroup(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		r.blocksFSM = true
		r.lead()
		g := &Group{stop: make(chan struct{})}
		close(g.stop)
		for i, future := range []raft.Future{r.Apply(nil, 0), r.Barrier(0), r.AddNonvoter("b", "b", 0, 0)} {
			result := make(chan error, 1)
			go func() { result <- g.awaitFuture(future) }()
			synctest.Wait()
			if len(result) == 0 {
				t.Errorf("future %d still blocks after the group has stopped", i)
			} else if err := <-result; !errors.Is(err, raft.ErrRaftShutdown) {
				t.Errorf("future %d returned %v, want %v", i, err, raft.ErrRaftShutdown)
			}
		}
	})
}

func TestRaftIgnoresTheBorrowedFields(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) { // its peers mark all their votes
		r.onAppend = func(_ raft.ServerID, _ *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error {
			setSpaceShortage(a)
			setPromise(a, time.Second)
			return nil
		}
		r.lead(voter("b"))
		must(t, r.Apply(nil, 0).Error())
		vote := &raft.RequestVoteRequest{RPCHeader: peerHeader("b"), Term: 3, LastLogTerm: 3, LeadershipTransfer: true}
		<-r.receive(withReleasedTerm(vote, 2))
		if got, _ := r.store.Get(keyCandidate); string(got) != "b" {
			t.Errorf("the vote was cast for %q, want b", got)
		}
	})
}

func TestRaftReplicatesOnlyAfterItsOwnStore(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		var lastSent atomic.Uint64
		r.onAppend = func(_ raft.ServerID, q *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) error {
			lastSent.Store(max(lastSent.Load(), lastIndexOf(q)))
			return nil
		}
		r.store.onStore = func(logs []*raft.Log) error {
			must(t, r.store.InmemStore.StoreLogs(logs))
			time.Sleep(200 * time.Millisecond)
			if sent := lastSent.Load(); sent >= logs[0].Index {
				t.Errorf("entry %d was sent while entry %d was being stored", sent, logs[0].Index)
			}
			return nil
		}
		r.lead(voter("b"))
		must(t, r.Apply(nil, 0).Error())
	})
}

// silentPipeline drops Raft's requests, and returns no futures.
type silentPipeline struct{ fakePipeline }

func (*silentPipeline) AppendEntries(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	return nil, nil
}

func TestRaftCountsAnySuccessOnAPipeline(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		p := &silentPipeline{fakePipeline{answers: make(chan raft.AppendFuture)}}
		r.pipeline = p
		r.lead(voter("b"))
		r.Apply(nil, 0)
		time.Sleep(time.Second)
		if got := r.CommitIndex(); got != 2 {
			t.Fatalf("without a response the commit index is %d, want 2", got)
		}
		q := &raft.AppendEntriesRequest{Term: 2, Entries: commandsFrom(3, 1)} // not Raft's own request
		p.answers <- fakeFuture{q, &raft.AppendEntriesResponse{Term: 2, Success: true}, errUnreachable}
		synctest.Wait()
		if got := r.CommitIndex(); got != 3 {
			t.Errorf("after the response the commit index is %d, want 3", got)
		}
	})
}

func TestRaftContinuesAfterATrimmedRequest(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		var delivered []uint64
		r.onAppend = func(_ raft.ServerID, q *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) error {
			if len(q.Entries) > 0 {
				time.Sleep(time.Millisecond) // so that entries accumulate
				q.Entries = q.Entries[:1]
				delivered = append(delivered, q.Entries[0].Index)
			}
			return nil
		}
		r.lead(voter("b"))
		r.Apply(nil, 0)
		r.Apply(nil, 0)
		must(t, r.Apply(nil, 0).Error())
		if want := []uint64{2, 3, 4, 5}; !slices.Equal(delivered, want) {
			t.Errorf("entries %v were delivered, want %v", delivered, want)
		}
	})
}

func TestRaftBacksOffEntriesButNotHeartbeats(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		var heartbeats, attempts atomic.Int32
		r.onAppend = func(_ raft.ServerID, q *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) error {
			if isHeartbeat(q) {
				heartbeats.Add(1)
			} else {
				attempts.Add(1)
			}
			return errUnreachable
		}
		r.lead(nonvoter("b"))
		time.Sleep(time.Minute)
		heartbeats.Store(0)
		attempts.Store(0)
		time.Sleep(time.Minute)
		if heartbeats.Load() < 60 || attempts.Load() > 6 {
			t.Errorf("%d heartbeats and %d other requests in a minute, want at least 60 and at most 6", heartbeats.Load(), attempts.Load())
		}
	})
}

func TestRaftCommitsWhileAHeartbeatIsInFlight(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		var heartbeats atomic.Int32
		r.onAppend = func(_ raft.ServerID, q *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) error {
			if isHeartbeat(q) {
				heartbeats.Add(1)
				<-r.ended
			}
			return nil
		}
		r.lead(voter("b"))
		time.Sleep(time.Minute)
		must(t, r.Apply([]byte("x"), 0).Error())
		if got := heartbeats.Load(); got != 1 {
			t.Errorf("%d heartbeats are in flight, want 1", got)
		}
	})
}

func TestRaftSendsHeartbeatsToARemovedFollowerUntilItsRequestReturns(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		var heartbeats atomic.Int32
		release := make(chan struct{})
		r.onAppend = func(_ raft.ServerID, q *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) error {
			if isHeartbeat(q) {
				heartbeats.Add(1)
			} else {
				<-release
			}
			return nil
		}
		r.lead(nonvoter("b"))
		must(t, r.RemoveServer("b", 0, 0).Error())
		countHeartbeats := func() int32 {
			time.Sleep(time.Second)
			heartbeats.Store(0)
			time.Sleep(time.Second)
			return heartbeats.Load()
		}
		before := countHeartbeats()
		close(release)
		if after := countHeartbeats(); before == 0 || after > 0 {
			t.Errorf("%d heartbeats per second before the request returned, and %d after; want some and none", before, after)
		}
	})
}

func TestRaftConfirmsLeadershipWithLearners(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		r.onAppend = func(to raft.ServerID, _ *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) error {
			if to != "learner" {
				return errUnreachable
			}
			return nil
		}
		r.lead(voter("b"), voter("c"), nonvoter("learner"))
		if err := r.VerifyLeader().Error(); err != nil {
			t.Errorf("VerifyLeader returned %v, although a learner has responded", err)
		}
	})
}

func TestRaftCommitsEntriesThatAMessageDoesNotVerify(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		r.start(voter("b"))
		r.accepts(raft.AppendEntriesRequest{PrevLogEntry: 1, PrevLogTerm: 1, Entries: commandsFrom(2, 3)})
		r.accepts(raft.AppendEntriesRequest{PrevLogEntry: 2, PrevLogTerm: 1, LeaderCommitIndex: 9})
		if got := r.CommitIndex(); got != 4 {
			t.Errorf("the commit index is %d, want the end of the log, 4", got)
		}
	})
}

func TestRaftStoresEntriesOfALaterTerm(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		r.start(voter("b"))
		accepted := r.accepts(raft.AppendEntriesRequest{PrevLogEntry: 1, PrevLogTerm: 1, Entries: []*raft.Log{{Index: 2, Term: 7}}})
		if !accepted || r.CurrentTerm() != 1 {
			t.Errorf("accepted: %t, in term %d; want true, in term 1", accepted, r.CurrentTerm())
		}
	})
}

func TestRaftStopsRespondingWhileTheFSMQueueIsFull(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		r.blocksFSM = true
		r.start(voter("b"))
		for index := uint64(2); index < 10*maxUnsteppedLag; index++ {
			response := r.receive(&raft.AppendEntriesRequest{RPCHeader: peerHeader("b"), Term: 1, PrevLogEntry: index - 1, PrevLogTerm: 1,
				Entries: commandsFrom(index, 1), LeaderCommitIndex: index})
			synctest.Wait()
			if len(response) == 0 {
				if index <= maxUnsteppedLag {
					t.Errorf("Raft blocks at entry %d, want room for %d batches", index, maxUnsteppedLag)
				}
				return
			}
		}
		t.Error("Raft's queue for the FSM has no limit")
	})
}

func TestRaftCampaignsAfterAnyTimeoutNow(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		votes := make(chan *raft.RequestVoteRequest, 1)
		r.onVote = func(q *raft.RequestVoteRequest) { votes <- q }
		r.onPreVote = func(*raft.RequestPreVoteRequest) bool { return false }
		r.start(voter("b"))
		<-r.receive(withSenderTerm(&raft.TimeoutNowRequest{RPCHeader: peerHeader("stranger")}, 0))
		synctest.Wait()
		if len(votes) == 0 || !(<-votes).LeadershipTransfer {
			t.Error("no vote was requested with the flag LeadershipTransfer")
		}
	})
}

func TestRaftRejectsCommandsDuringItsOwnTransfer(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		r.onAppend = func(to raft.ServerID, _ *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) error {
			if to == "c" {
				<-r.ended
			}
			return nil
		}
		r.lead(voter("b"), voter("c"))
		r.LeadershipTransferToServer("c", "c")
		synctest.Wait()
		if err := r.Apply(nil, 0).Error(); !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
			t.Errorf("Apply returned %v, want %v", err, raft.ErrLeadershipTransferInProgress)
		}
	})
}

func TestRaftStepsDownForAHeartbeatOfItsOwnTerm(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		r.lead(voter("b"))
		for i, want := range []raft.RaftState{raft.Leader, raft.Follower} {
			term := uint64(i + 1)
			<-r.receive(&raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: term})
			if got := r.State(); got != want || r.CurrentTerm() != 2 {
				t.Errorf("after a heartbeat of term %d: a %v in term %d, want a %v in term 2", term, got, r.CurrentTerm(), want)
			}
		}
	})
}

func TestRaftStoresTheTermAndThenTheVote(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		var keys []string
		r.store.onSet = func(key []byte) error {
			keys = append(keys, string(key))
			if string(key) == string(keyVoteTerm) {
				return errInjected
			}
			return nil
		}
		r.start(voter("b"))
		keys = nil
		response := <-r.receive(&raft.RequestVoteRequest{RPCHeader: peerHeader("b"), Term: 2, LastLogTerm: 2})
		if want := []string{string(keyCurrentTerm), string(keyVoteTerm)}; !slices.Equal(keys, want) {
			t.Errorf("Raft has written %q, want %q", keys, want)
		}
		if response.Response.(*raft.RequestVoteResponse).Granted {
			t.Error("a vote was granted that could not be stored")
		}
	})
}

func TestRaftKeepsAConfigurationThatTheLogRejects(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		r.store.onStore = func(logs []*raft.Log) error {
			if logs[0].Type == raft.LogConfiguration {
				return errInjected
			}
			return nil
		}
		r.lead()
		err := r.AddVoter("b", "b", 0, 0).Error()
		synctest.Wait()
		if servers := r.GetConfiguration().Configuration().Servers; !errors.Is(err, errInjected) || len(servers) != 2 {
			t.Errorf("AddVoter returned %v, and the members are %v; want an error, and both", err, servers)
		}
	})
}

// openedSnapshots is a snapshot store that lets a test change what Open has returned.
type openedSnapshots struct {
	raft.SnapshotStore
	meta *raft.SnapshotMeta
	data io.ReadCloser
}

func (s *openedSnapshots) Open(id string) (_ *raft.SnapshotMeta, _ io.ReadCloser, err error) {
	s.meta, s.data, err = s.SnapshotStore.Open(id)
	return s.meta, s.data, err
}

func TestRaftLeavesSnapshotsToTheTransport(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		snapshots := &openedSnapshots{SnapshotStore: r.snapshots}
		var installed atomic.Bool
		resumed := make(chan uint64, 1)
		r.snapshots = snapshots
		r.onSnapshot = func(data io.Reader) {
			if data != io.Reader(snapshots.data) {
				t.Error("InstallSnapshot got another reader than Open has returned")
			}
			snapshots.meta.Index++
			installed.Store(true)
		}
		r.onAppend = func(_ raft.ServerID, q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error {
			a.Success = installed.Load()
			if a.Success && len(q.Entries) > 0 {
				resumed <- q.PrevLogEntry
			}
			return nil
		}
		r.lead()
		must(t, errors.Join(r.Apply(nil, 0).Error(), r.Snapshot().Error(), r.Apply(nil, 0).Error())) // the snapshot ends at 3
		r.AddNonvoter("b", "b", 0, 0)
		if got := <-resumed; got != 4 {
			t.Errorf("replication resumes after entry %d, want 4", got)
		}
	})
}

func TestRaftKeepsTheAddressOfExtensions(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		var reportIndex atomic.Uint64
		r.store.onStore = func(logs []*raft.Log) error {
			if isReport(logs[0]) {
				reportIndex.Store(logs[0].Index)
			}
			return nil
		}
		r.lead()
		must(t, r.ApplyLog(raft.Log{Extensions: reportMark}, 0).Error())
		if got := reportIndex.Load(); got != 3 {
			t.Errorf("the log store has seen the mark at index %d, want 3", got)
		}
	})
}

func TestRaftCommitsANoOpWhileTheFSMIsBlocked(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		r.blocksFSM = true
		r.store.onStore = func(logs []*raft.Log) error {
			convertVerdicts(logs)
			return nil
		}
		r.lead()
		r.Apply([]byte("script"), 0)
		for range 2 * maxUnsteppedLag { // more than the FSM's queue holds
			f := r.ApplyLog(raft.Log{Data: []byte("verdict"), Extensions: verdictMark}, 0)
			must(t, f.Error())
			if r.CommitIndex() < f.Index() {
				t.Fatalf("the commit index is %d, want at least %d", r.CommitIndex(), f.Index())
			}
		}
	})
}

// shortenHeartbeatTimeout gives the replica the shortest timeout that Raft accepts.
func (r *bareRaft) shortenHeartbeatTimeout() {
	setLease(r.Raft, minRaftTimeout)
	c := r.ReloadableConfig()
	c.HeartbeatTimeout = minRaftTimeout
	must(r.t, r.ReloadConfig(c))
	synctest.Wait()
}

func TestRaftGrantsPreVotesOnceAShorterTimeoutHasExpired(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		r.onPreVote = func(*raft.RequestPreVoteRequest) bool { return false }
		r.start(voter("b"), voter("c"))
		grants := func() bool {
			response := <-r.receive(&raft.RequestPreVoteRequest{RPCHeader: peerHeader("c"), Term: 2, LastLogTerm: 2})
			return response.Response.(*raft.RequestPreVoteResponse).Granted
		}
		r.accepts(raft.AppendEntriesRequest{})
		time.Sleep(minRaftTimeout)
		if grants() {
			t.Error("a follower that knows its leader has granted a pre-vote")
		}
		r.shortenHeartbeatTimeout()
		if granted := grants(); !granted || r.State() != raft.Candidate || r.CurrentTerm() != 1 {
			t.Errorf("granted: %t, by a %v in term %d; want true, by a candidate in term 1", granted, r.State(), r.CurrentTerm())
		}
	})
}

func TestRaftWaitsForThePreVotesOfARound(t *testing.T) {
	testBareRaft(t, func(t *testing.T, r *bareRaft) {
		requests, release := make(chan *raft.RequestPreVoteRequest, 16), make(chan struct{})
		r.onPreVote = func(q *raft.RequestPreVoteRequest) bool {
			requests <- q
			<-release
			return true
		}
		r.start(voter("b"), voter("c"))
		first := <-requests
		if <-requests != first {
			t.Error("the voters of one round got different requests")
		}
		time.Sleep(2 * time.Second)
		if len(requests) == 0 || <-requests == first {
			t.Error("no round with a new request has begun within two timeouts")
		}
		close(release)
		synctest.Wait()
		if state := r.State(); state != raft.Leader {
			t.Errorf("after its delayed pre-votes the replica is a %v, want a leader", state)
		}
	})
}
