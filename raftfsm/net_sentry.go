package raftfsm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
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
	group *Group
	fence termFence
	inbox *inbox

	promises   *promiseKeeper
	ballots    ballots
	backlog    backlog
	lastLeader atomic.Pointer[observedLeader]

	stop       chan struct{}
	goroutines sync.WaitGroup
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

// newSentry returns the group's sentry, whose receiveLoop the caller starts.
func newSentry(g *Group) *sentry {
	s := &sentry{Transport: g.opts.Transport, group: g, stop: make(chan struct{})}
	s.backlog.group = g
	s.inbox = newInbox(&s.backlog)
	s.ballots.otherVoters, s.ballots.timeout, s.ballots.stop = g.otherVoters, g.opts.Timeouts.Heartbeat, s.stop
	s.ballots.onUnanimous = func() {
		g.opts.Logger.Error("voters of this shard have lost power together and may have lost the most recently acknowledged writes; "+
			"all voters are present, so the one with the longest log is elected", "shard", g.opts.Group, "log-ends-at", g.storedIndex())
	}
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
				refuse(rpc, err)
			}
		case <-s.inbox.poll.C:
			s.inbox.pollBacklog(!s.group.hasLostLeader())
		case <-s.stop:
			return
		}
	}
}

// refuse responds with an error. Raft's in-memory transport inspects the response's value before the error.
func refuse(rpc raft.RPC, err error) {
	var response any
	if _, ok := rpc.Command.(*raft.AppendEntriesRequest); ok {
		response = &raft.AppendEntriesResponse{}
	}
	rpc.Respond(response, err)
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
		m.LeaderCommitIndex = min(m.LeaderCommitIndex, lastIndexOf(m))
		s.observeLeader(m)
		if err := s.group.checkLeaderLog(m); err != nil {
			return err
		}
		return s.group.abstainIfReturning(m.Entries)
	case *raft.RequestPreVoteRequest:
		if !s.group.electionCondition().MayVote() {
			return errAbstains
		}
	case *raft.RequestVoteRequest:
		if !s.group.electionCondition().MayVote() {
			return errAbstains
		}
		s.group.noteVoteRequest(m)
		if term, ok := releasedTermOf(m); ok {
			s.promises.release(term)
		}
	case *raft.TimeoutNowRequest:
		term, ok := senderTermOf(m)
		if current := s.fence.term.Load(); !ok || term != current {
			return fmt.Errorf("%w: it is from term %d, this is term %d", errStale, term, current)
		}
		s.promises.release(term)
		return s.group.electionCondition().CheckTakeOver()
	}
	return nil
}

// observeLeader passes a leader's message to the lossGuard, which strips the progress prefix from its address, and
// remembers the sender if its term is new.
func (s *sentry) observeLeader(m *raft.AppendEntriesRequest) {
	if isHeartbeat(m) {
		s.group.noteHeartbeat(m)
	}
	s.group.lossGuard.observeLeader(m)
	s.group.noteLeader(m.Term)
	if known := s.lastLeader.Load(); known == nil || known.term < m.Term {
		header := raft.RPCHeader{ProtocolVersion: m.ProtocolVersion, ID: bytes.Clone(m.ID), Addr: bytes.Clone(m.Addr)}
		s.lastLeader.Store(&observedLeader{m.Term, raft.ServerID(m.ID), s.Transport.DecodePeer(m.Addr), header})
		s.group.readClient.leaderMayHaveChanged()
		wakeUp(s.group.watch.wake)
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

// amender returns the function that makes Larder's additions to Raft's response to a request. It must be called before Raft
// sees the request. The function may block.
func (s *sentry) amender(command any) func(raft.RPCResponse) raft.RPCResponse {
	g := s.group
	if q, ok := command.(*raft.AppendEntriesRequest); ok {
		last, promise := lastIndexOf(q), s.promises.promise(q, s.fence.term.Load())
		return func(r raft.RPCResponse) raft.RPCResponse {
			if a, ok := r.Response.(*raft.AppendEntriesResponse); ok && promise > 0 {
				setPromise(a, promise)
			}
			return s.finishAppend(last, r)
		}
	}
	suspect := !g.electionCondition().MayVoteInMajority()
	return func(r raft.RPCResponse) raft.RPCResponse {
		switch a := r.Response.(type) {
		case *raft.RequestPreVoteResponse:
			a.Granted = g.reviewPreVote(command.(*raft.RequestPreVoteRequest), a.Granted)
			setSuspect(&a.RPCHeader, suspect)
		case *raft.RequestVoteResponse:
			setSuspect(&a.RPCHeader, suspect)
		}
		return r
	}
}

// finishAppend returns the response that the leader gets to a request that ends at the given index. It waits for the sync (rule S1
// of log_sync.go), and reports a shortage of disk space.
func (s *sentry) finishAppend(lastIndex uint64, r raft.RPCResponse) raft.RPCResponse {
	if err := s.group.followers.logSync.await(lastIndex, s.stop); err != nil {
		return raft.RPCResponse{Response: new(raft.AppendEntriesResponse), Error: err}
	}
	if a, ok := r.Response.(*raft.AppendEntriesResponse); ok && s.group.opts.ShortOfSpace() {
		setSpaceShortage(a)
	}
	return r
}

// amendResponse returns a copy of rpc whose response passes through its amender.
func (s *sentry) amendResponse(rpc raft.RPC) raft.RPC {
	amend, answer := s.amender(rpc.Command), make(chan raft.RPCResponse, 1)
	s.goroutines.Go(func() {
		select {
		case a := <-answer:
			rpc.RespChan <- amend(a)
		case <-s.stop:
			refuse(rpc, errStopped)
		}
	})
	return raft.RPC{Command: rpc.Command, Reader: rpc.Reader, RespChan: answer}
}

// SetHeartbeatHandler installs Raft's fast path for heartbeats, restricted to those of the current term. Each Raft
// instance calls it when it starts.
func (s *sentry) SetHeartbeatHandler(handle func(raft.RPC)) {
	s.Transport.SetHeartbeatHandler(func(rpc raft.RPC) {
		m := rpc.Command.(*raft.AppendEntriesRequest) // the transport passes only heartbeats
		s.observeLeader(m)
		s.backlog.noteLeaderMessage(0)
		if !s.fence.runInTerm(m.Term, func() { s.handleHeartbeat(rpc, handle) }) {
			if err := s.inbox.add(rpc); err != nil {
				refuse(rpc, err)
			}
		}
	})
}

// handleHeartbeat calls Raft's fast path, which responds before it returns, unless Raft has stopped.
func (s *sentry) handleHeartbeat(rpc raft.RPC, handle func(raft.RPC)) {
	amend, answer := s.amender(rpc.Command), make(chan raft.RPCResponse, 1)
	handle(raft.RPC{Command: rpc.Command, RespChan: answer})
	select {
	case a := <-answer:
		rpc.RespChan <- amend(a)
	default:
		refuse(rpc, errStopped)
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
