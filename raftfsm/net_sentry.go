package raftfsm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/raftfsm/condition"
)

// sentry is the part of Raft's transport that receives messages; follower.go and election_campaign.go have the parts that
// send them. It applies checks that hashicorp/raft lacks:
//
//   - TimeoutNow makes a replica campaign without a pre-vote, and makes others vote although they have a leader. The
//     request therefore carries the sender's term, and is rejected in any other term.
//   - A heartbeat bypasses Raft's main goroutine only if it has the current term, which cannot change while the
//     heartbeat is handled. Otherwise it could set the term back to before a vote. All other heartbeats go through the
//     main goroutine.
//   - A vote is stored with the candidate's ID. Raft would store only its address, and grant the same vote again to a node
//     that has taken over that address.
//   - Entries with a later term than their message are rejected. A deposed leader's goroutines may still send newer
//     entries from its log, and a follower whose log is ahead of its term refuses to start (checkTerm).
//   - A leader whose log contradicts this replica's checkpoint is fatal (log_divergence.go).
//   - LeaderCommitIndex is capped at the last entry that the message verifies. A follower would otherwise apply it to
//     its whole log, whose tail may come from an earlier leader.
//   - The replica's condition decides whether it votes, campaigns and accepts TimeoutNow (group_condition.go). Votes that
//     count only in a unanimous election are marked suspect (vote_ballot.go).
//   - After the loss of a leader, a better candidate refuses the pre-vote of a worse one (election_campaign.go).
//   - A replica with many entries to apply learns of commits in steps, so that Raft can still vote and store entries
//     (log_backlog.go).
//   - Entries are acknowledged only once they are synced (log_sync.go).
//   - A halted replica learns of no commits (repair.go).
//   - With lease reads, the response to a heartbeat carries a promise not to vote (lease_promise.go).
//
// The sentry outlives Raft restarts, so it must not have a Close method, which Raft would call.
type sentry struct {
	Transport
	host   sentryHost
	health nodeHealth
	fence  termFence
	inbox  *inbox

	lossGuard  *lossGuard     // nil before start
	promises   *promiseKeeper // nil unless lease reads are on, or were in the previous run
	readClient *readClient    // nil without Options.Link
	ballots    ballots
	backlog    backlog
	lastLeader atomic.Pointer[observedLeader]

	stop       chan struct{}
	goroutines sync.WaitGroup
}

// sentryHost is what the sentry needs of its group.
type sentryHost interface {
	electionCondition() condition.Set
	hasLostLeader() bool
	noteLeader(term uint64)
	noteNewLeader()
	noteHeartbeat(*raft.AppendEntriesRequest)
	reviewPreVote(q *raft.RequestPreVoteRequest, granted bool) bool
	noteVoteRequest(*raft.RequestVoteRequest)
	checkLeaderMessage(*raft.AppendEntriesRequest) error
	awaitSync(index uint64, stop <-chan struct{}) error
}

var (
	errStale   = errors.New("the message is from another term")
	errStopped = errors.New("the replica is being stopped")
)

// observedLeader is the leader with the highest term that has sent a message. Raft may not have processed the message.
type observedLeader struct {
	term    uint64
	id      raft.ServerID
	address raft.ServerAddress
	header  raft.RPCHeader // of its messages
}

// start connects the sentry to its group and starts receiveLoop. It must be called before any message is sent or
// received.
func (s *sentry) start(g *Group) {
	s.lossGuard = g.lossGuard
	s.ballots.otherVoters = func() (n int) {
		for _, server := range g.latestConfiguration().Servers {
			if server.Suffrage == raft.Voter && server.ID != g.opts.ID {
				n++
			}
		}
		return n
	}
	s.backlog.opts, s.backlog.uptime, s.backlog.running, s.backlog.damage = &g.opts, g.opts.Uptime, g.running.Load, &g.damage
	s.ballots.timeout, s.ballots.stop = g.opts.Timeouts.Election, s.stop
	s.ballots.onUnanimous = func() {
		g.opts.Logger.Error("voters of this shard have lost power together and may have lost the most recently acknowledged writes; "+
			"all voters are present, so the one with the longest log is elected", "shard", g.opts.Group, "log-ends-at", g.storedIndex())
	}
	s.goroutines.Go(s.receiveLoop)
}

// newSentry returns a sentry that is ready for start.
func newSentry(inner Transport, host sentryHost, health nodeHealth) *sentry {
	s := &sentry{Transport: inner, host: host, health: health, stop: make(chan struct{})}
	s.backlog = backlog{opts: &Options{}, running: func() *instance { return nil }, uptime: func() time.Duration { return 0 }}
	s.inbox = newInbox(&s.backlog)
	return s
}

// close closes the underlying transport and waits for the sentry's goroutines.
func (s *sentry) close() error {
	close(s.stop)
	s.inbox.close()
	var err error
	if c, ok := s.Transport.(io.Closer); ok {
		err = c.Close()
	}
	s.goroutines.Wait()
	return err
}

// receiveLoop checks the messages of Raft's transport and queues them, and polls the backlog. It runs until close.
func (s *sentry) receiveLoop() {
	defer s.inbox.poll.Stop()
	for {
		select {
		case rpc := <-s.Transport.Consumer():
			err := s.checkIncoming(rpc.Command)
			if err == nil {
				rpc = s.amendResponse(identifyCandidate(rpc))
				err = s.inbox.add(rpc)
			}
			if err != nil {
				rpc.Respond(emptyResponse(rpc.Command), err)
			}
		case <-s.inbox.poll.C:
			s.inbox.pollBacklog(!s.host.hasLostLeader())
		case <-s.stop:
			return
		}
	}
}

// emptyResponse returns the response value to send along with an error. Raft's in-memory transport inspects the value
// before the error.
func emptyResponse(command any) any {
	if _, ok := command.(*raft.AppendEntriesRequest); ok {
		return &raft.AppendEntriesResponse{}
	}
	return nil
}

// checkIncoming applies the checks listed on sentry to a request. It may modify the request, and returns an error if
// Raft must not see it.
func (s *sentry) checkIncoming(command any) error {
	switch m := command.(type) {
	case *raft.AppendEntriesRequest:
		if slices.ContainsFunc(m.Entries, func(l *raft.Log) bool { return l != nil && l.Term > m.Term }) {
			return fmt.Errorf("%w: it is from term %d but has entries from a later term", errStale, m.Term)
		}
		s.backlog.noteLeaderMessage(m.LeaderCommitIndex)
		if last := m.PrevLogEntry + uint64(len(m.Entries)); m.LeaderCommitIndex > last {
			m.LeaderCommitIndex = last
		}
		s.observeLeader(m)
		return s.host.checkLeaderMessage(m)
	case *raft.RequestPreVoteRequest:
		if !s.host.electionCondition().MayVote() {
			return errAbstains
		}
	case *raft.RequestVoteRequest:
		if !s.host.electionCondition().MayVote() {
			return errAbstains
		}
		s.host.noteVoteRequest(m)
		if term, ok := releasedTermOf(m); ok {
			s.promises.release(term)
		}
	case *raft.TimeoutNowRequest:
		term, ok := senderTermOf(m)
		if current := s.fence.term.Load(); !ok || term != current {
			return fmt.Errorf("%w: it is from term %d, this is term %d", errStale, term, current)
		}
		s.promises.release(term)
		return s.host.electionCondition().CheckTakeOver()
	}
	return nil
}

// checkLeaderMessage returns an error if Raft must not see a leader's message.
func (g *Group) checkLeaderMessage(m *raft.AppendEntriesRequest) error {
	if err := g.checkLeaderLog(m); err != nil {
		return err
	}
	return g.abstainIfReturning(m.Entries)
}

// observeLeader passes a leader's message to the lossGuard, which strips the progress prefix from its address, and
// remembers the sender if its term is new.
func (s *sentry) observeLeader(m *raft.AppendEntriesRequest) {
	if isHeartbeat(m) {
		s.host.noteHeartbeat(m)
	}
	s.lossGuard.observeLeader(m)
	s.host.noteLeader(m.Term)
	if known := s.lastLeader.Load(); known == nil || known.term < m.Term {
		header := raft.RPCHeader{ProtocolVersion: m.ProtocolVersion, ID: bytes.Clone(m.ID), Addr: bytes.Clone(m.Addr)}
		s.lastLeader.Store(&observedLeader{m.Term, raft.ServerID(m.ID), s.Transport.DecodePeer(m.Addr), header})
		s.readClient.leaderMayHaveChanged()
		s.host.noteNewLeader()
	}
}

// identifyCandidate returns rpc, with the candidate's ID appended to its address if it is a request for a vote. Raft stores those
// bytes. For all other purposes it calls DecodePeer, which removes the ID.
func identifyCandidate(rpc raft.RPC) raft.RPC {
	if q, ok := rpc.Command.(*raft.RequestVoteRequest); ok && len(q.Addr) > 0 {
		identified := *q // the sender may share the request
		identified.Addr = []byte(PlaceAddress(raft.ServerAddress(q.Addr), raft.ServerID(q.ID)))
		rpc.Command = &identified
	}
	return rpc
}

// amendResponse returns rpc, arranging for Raft's response to get Larder's additions.
func (s *sentry) amendResponse(rpc raft.RPC) raft.RPC {
	rpc = s.promiseIfHeartbeat(rpc)
	rpc = s.markIfSuspect(rpc)
	if q, ok := rpc.Command.(*raft.AppendEntriesRequest); ok {
		last := lastIndexOf(q)
		return s.interceptResponse(rpc, func(r raft.RPCResponse) raft.RPCResponse { return s.finishAppend(last, r) })
	}
	return s.reviewIfPreVote(rpc)
}

// finishAppend returns the response that the leader gets to a request that ends at the given index. It waits for the sync (rule S1
// of log_sync.go), and reports a shortage of disk space.
func (s *sentry) finishAppend(lastIndex uint64, r raft.RPCResponse) raft.RPCResponse {
	if err := s.host.awaitSync(lastIndex, s.stop); err != nil {
		return raft.RPCResponse{Response: new(raft.AppendEntriesResponse), Error: err}
	}
	if s.health.isShortOfSpace() {
		r.Response = withSpaceShortage(r.Response)
	}
	return r
}

func (g *Group) awaitSync(index uint64, stop <-chan struct{}) error {
	return g.followers.logSync.await(index, stop)
}

// reviewIfPreVote returns rpc, arranging for its response to pass Group.reviewPreVote if it is a pre-vote request.
func (s *sentry) reviewIfPreVote(rpc raft.RPC) raft.RPC {
	q, ok := rpc.Command.(*raft.RequestPreVoteRequest)
	if !ok {
		return rpc
	}
	return s.rewriteResponse(rpc, func(response any) any {
		if a, ok := response.(*raft.RequestPreVoteResponse); ok {
			a.Granted = s.host.reviewPreVote(q, a.Granted)
		}
		return response
	})
}

// markIfSuspect returns rpc, arranging for its response to be marked suspect if it is a vote or pre-vote request and
// this replica may have lost entries.
func (s *sentry) markIfSuspect(rpc raft.RPC) raft.RPC {
	switch rpc.Command.(type) {
	case *raft.RequestVoteRequest, *raft.RequestPreVoteRequest:
	default:
		return rpc
	}
	if s.host.electionCondition().MayVoteInMajority() {
		return rpc
	}
	return s.rewriteResponse(rpc, withSuspicion)
}

// promiseIfHeartbeat returns rpc, arranging for its response to carry a promise if it is a heartbeat and this replica
// makes promises.
func (s *sentry) promiseIfHeartbeat(rpc raft.RPC) raft.RPC {
	if !s.promises.promise(rpc.Command, s.fence.term.Load()) {
		return rpc
	}
	return s.rewriteResponse(rpc, s.promises.attach)
}

// rewriteResponse returns a copy of rpc whose response passes through rewrite.
func (s *sentry) rewriteResponse(rpc raft.RPC, rewrite func(response any) any) raft.RPC {
	return s.interceptResponse(rpc, func(r raft.RPCResponse) raft.RPCResponse {
		return raft.RPCResponse{Response: rewrite(r.Response), Error: r.Error}
	})
}

// interceptResponse is rewriteResponse for a function that may block, and may change the error.
func (s *sentry) interceptResponse(rpc raft.RPC, rewrite func(raft.RPCResponse) raft.RPCResponse) raft.RPC {
	answer, asker := make(chan raft.RPCResponse, 1), rpc
	rpc.RespChan = answer
	s.goroutines.Go(func() {
		select {
		case a := <-answer:
			asker.RespChan <- rewrite(a)
		case <-s.stop:
			asker.Respond(emptyResponse(asker.Command), errStopped)
		}
	})
	return rpc
}

// SetHeartbeatHandler installs Raft's fast path for heartbeats, restricted to those of the current term. Each Raft
// instance calls it when it starts.
func (s *sentry) SetHeartbeatHandler(handle func(raft.RPC)) {
	s.Transport.SetHeartbeatHandler(func(rpc raft.RPC) {
		m, ok := rpc.Command.(*raft.AppendEntriesRequest)
		if ok {
			s.observeLeader(m)
			s.backlog.noteLeaderMessage(0)
		}
		if !ok || !s.fence.runInTerm(m.Term, func() { s.handleHeartbeat(rpc, handle) }) {
			if err := s.inbox.add(rpc); err != nil {
				rpc.Respond(emptyResponse(rpc.Command), err)
			}
			return
		}
		if len(rpc.RespChan) == 0 { // Raft has stopped and will not respond
			rpc.Respond(emptyResponse(rpc.Command), errStopped)
		}
	})
}

// handleHeartbeat calls Raft's fast path, which responds before it returns or not at all, and adds a promise to the
// response if this replica makes promises, and a report if it is short of disk space.
func (s *sentry) handleHeartbeat(rpc raft.RPC, handle func(raft.RPC)) {
	promised, short := s.promises.promise(rpc.Command, s.fence.term.Load()), s.health.isShortOfSpace()
	if !promised && !short {
		handle(rpc)
		return
	}
	answer := make(chan raft.RPCResponse, 1)
	handle(raft.RPC{Command: rpc.Command, RespChan: answer})
	select {
	case a := <-answer:
		if promised {
			a.Response = s.promises.attach(a.Response)
		}
		if short {
			a.Response = withSpaceShortage(a.Response)
		}
		rpc.Respond(a.Response, a.Error)
	default:
	}
}

// startElection delivers a TimeoutNow to the local Raft instance and waits for its response.
func (s *sentry) startElection(self raft.ServerID) error {
	return s.callRaft(&raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(self)}})
}

// callRaft delivers a request to the local Raft instance, without any check, and waits for its response.
func (s *sentry) callRaft(command any) error {
	answer := make(chan raft.RPCResponse, 1)
	if err := s.inbox.addOwn(raft.RPC{Command: command, RespChan: answer}); err != nil {
		return err
	}
	select {
	case a := <-answer:
		return a.Error
	case <-s.stop:
		return errStopped
	}
}

// Consumer returns the channel from which Raft reads checked messages.
func (s *sentry) Consumer() <-chan raft.RPC { return s.inbox.rpcs }

// DecodePeer is the inverse of EncodePeer.
func (s *sentry) DecodePeer(b []byte) raft.ServerAddress {
	return raft.ServerAddress(DialAddress(s.Transport.DecodePeer(b))) // see identifyCandidate
}
