package raftfsm

import (
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
)

// followerSet holds a follower for each other member to which this replica has sent requests, and what they share.
type followerSet struct {
	self       raft.ServerID
	now        func() time.Duration // Options.Uptime
	leader     leaderState
	transport  appender
	confirmer  *confirmer
	lease      *leaseHolder    // nil without Options.LeaseReads
	readServer *readServer     // nil without Options.Link
	stop       <-chan struct{} // closed when the transport is

	logSync      *logSync
	skipWindow   time.Duration // Timeouts.Beat
	acknowledged chan struct{} // gets a signal after each acknowledgement

	members      atomic.Pointer[[]*follower] // replaced under mu, never modified
	noPauseUntil atomic.Int64                // uptime until which spare followers are sent entries without a pause
	onOneDisk    atomic.Bool                 // the last state that logCopies has logged

	mu struct {
		lock.Leaf
		lastAppended uint64 // the last index of Raft's latest append, which may be in progress or have failed
		appended     broadcast
	}
}

// leaderState is what replication needs to know of the replica that leads. Group implements it.
type leaderState interface {
	// latestConfiguration returns the latest configuration, committed or not. It takes no lock.
	latestConfiguration() raft.Configuration
	// storedIndex returns the last index that Raft has stored, even if its sync has not ended.
	storedIndex() uint64
	stepsAside() bool
	announceable(commit uint64) uint64
	owesRollback(term uint64) bool
	announcement() announcement
	needsPin(matchIndex uint64) bool
}

// appender is the part of a Transport that sends one request and waits for its response.
type appender interface {
	AppendEntries(raft.ServerID, raft.ServerAddress, *raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error
}

// newFollowerSet returns the group's set. The caller adds the confirmer, the leaseHolder and the readServer.
func newFollowerSet(g *Group) *followerSet {
	o := &g.opts
	return &followerSet{
		self:       o.ID,
		now:        o.Uptime,
		leader:     g,
		transport:  o.Transport,
		stop:       g.sentry.stop,
		skipWindow: o.Timeouts.Beat,

		logSync:      newLogSync(),
		acknowledged: make(chan struct{}, 1),
	}
}

// list returns the followers. The caller must not modify the slice.
func (s *followerSet) list() []*follower {
	if members := s.members.Load(); members != nil {
		return *members
	}
	return nil
}

// get returns the follower with the given ID. If that replica is no member, the result is in stateRemoved, and is not kept.
func (s *followerSet) get(id raft.ServerID) *follower {
	if f := s.find(id); f != nil {
		return f
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if f := s.find(id); f != nil {
		return f
	}
	f := &follower{id: id, set: s}
	f.mu.progress.beginTerm(0)
	if isMember(s.leader.latestConfiguration(), id) {
		s.members.Store(new(append(slices.Clip(s.list()), f)))
	} else {
		f.mu.progress.removed = true
	}
	return f
}

func (s *followerSet) find(id raft.ServerID) *follower {
	for _, f := range s.list() {
		if f.id == id {
			return f
		}
	}
	return nil
}

func isMember(c raft.Configuration, id raft.ServerID) bool {
	return slices.ContainsFunc(c.Servers, func(s raft.Server) bool { return s.ID == id })
}

// dropRemoved ends the followers that have left the configuration.
func (s *followerSet) dropRemoved() {
	if len(s.list()) == 0 {
		return
	}
	var kept, removed []*follower
	s.mu.Lock()
	configuration := s.leader.latestConfiguration() // under the lock, so that it is no older than the one that get has seen
	for _, f := range s.list() {
		if isMember(configuration, f.id) {
			kept = append(kept, f)
		} else {
			removed = append(removed, f)
		}
	}
	s.members.Store(&kept)
	s.mu.Unlock()
	for _, f := range removed {
		f.update(func(p *progress) { p.removed = true })
		f.noteContact()
	}
}

// sampleProgress samples the followers in a term in which this replica's log ends at lastIndex. It reports whether a quorum
// has responded within the timeout. Times are those of Patience.Running.
func (s *followerSet) sampleProgress(term, lastIndex uint64, now, timeout time.Duration) (hasQuorum bool) {
	voters, responsive := 0, 0
	for _, server := range s.leader.latestConfiguration().Servers {
		heardAt := now
		if server.ID != s.self {
			s.get(server.ID).updateInTerm(term, func(p *progress) {
				p.takeSample(lastIndex, now)
				heardAt = p.sample.heardAt
			})
		}
		if server.Suffrage != raft.Voter {
			continue
		}
		voters++
		if now-heardAt < timeout {
			responsive++
		}
	}
	return 2*responsive > voters
}

// Follower is the leader's view of another replica.
type Follower struct {
	raft.Server
	Match  uint64        // last index that it acknowledged; as durable as appendfsync makes it
	Silent time.Duration // age of the latest message that it acknowledged
	Stuck  time.Duration // for how long it has been silent, or has lacked entries without acknowledging any
}

// Followers returns the other replicas, or nil if this replica does not lead.
func (g *Group) Followers() (list []Follower) {
	term, ok := g.leadingTerm()
	if !ok {
		return nil
	}
	for _, server := range g.latestConfiguration().Servers {
		if server.ID == g.opts.ID {
			continue
		}
		p := g.followers.get(server.ID).progressIn(term)
		f := Follower{Server: server, Match: p.matchIndex, Silent: math.MaxInt64, Stuck: p.sample.stuck}
		if p.lastAckedSend != unconfirmed {
			f.Silent = g.opts.Uptime() - p.lastAckedSend
		}
		list = append(list, f)
	}
	return list
}

// stuckHeartbeats is the number of heartbeat timeouts without progress after which a follower is Stuck: by default 4 s.
const stuckHeartbeats = 10

// StuckFollowers returns the followers that have acknowledged nothing new for seconds, although they lack entries or were
// sent heartbeats. One that is receiving a snapshot does not count. The list is empty if this replica does not lead.
func (g *Group) StuckFollowers() (ids []raft.ServerID) {
	for _, f := range g.Followers() {
		if f.Stuck >= stuckHeartbeats*g.opts.Timeouts.Heartbeat && !g.followers.get(f.ID).progress().isRecovering() {
			ids = append(ids, f.ID)
		}
	}
	return ids
}
