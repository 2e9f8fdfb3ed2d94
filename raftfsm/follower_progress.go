package raftfsm

import (
	"math"
	"time"

	"github.com/hashicorp/raft"
)

// followerState is how a follower is currently supplied with entries.
type followerState uint8

const (
	// stateProbe: Raft sends one request at a time, until it has found the end of the follower's log and a pipeline has
	// delivered entries. After a failure it waits until the follower responds again.
	stateProbe followerState = iota
	// statePipeline: requests do not wait for earlier responses. Only in this state are entries paused for a spare voter.
	statePipeline
	// stateSnapshot: the follower needs entries that the log no longer has, and is being sent a checkpoint.
	stateSnapshot
	// stateCatchUp: the follower has installed a snapshot. The log is retained for it, and it gets one request at a time.
	stateCatchUp
	// stateRemoved: the follower has left the configuration. Raft makes a last attempt to send it that change.
	stateRemoved
)

// progress is what a leader knows of a follower. Its methods use no clock, lock or I/O. Unless stated otherwise, times are
// those of Options.Uptime.
type progress struct {
	removed           bool
	snapshotsInFlight int    // a transfer of an earlier term may still be ending
	pinnedIndex       uint64 // the log is retained from here until the follower has caught up; 0 if it is not
	contacts          uint64 // responses in any term, and heartbeats that were skipped

	termProgress
}

// termProgress is the part of progress that starts again in each term.
type termProgress struct {
	term          uint64
	matchIndex    uint64        // last acknowledged index; as durable as appendfsync makes it
	lastAckedSend time.Duration // send time of the latest acknowledged request; initially unconfirmed
	lastEchoed    time.Duration // likewise for probes on the stream, which Raft does not see
	responses     uint64        // including rejections
	shortOfSpace  bool          // see leader_space.go
	keepsUp       bool          // see follower_second.go
	idleRetryAt   time.Duration // likewise
	promise       receivedPromise
	sample        progressSample

	pipeline *pipeline  // the open pipeline on which entries were last acknowledged, or nil
	role     commitRole // of that acknowledgement

	skippedHeartbeats int

	deliveredFiles *offer // the files that the follower has received, but may not have opened yet (snapshot_files.go)
	resumedAt      uint64 // the follower's own checkpoint, from which replication has continued instead of a copy
}

// receivedPromise is a replica's promise not to vote, in terms of the leader's lease clock.
type receivedPromise struct {
	given             bool
	sentAt, expiresAt time.Duration
}

// sentSince reports whether there is a promise whose heartbeat was sent at the given time or later.
func (r receivedPromise) sentSince(since time.Duration) bool { return r.given && r.sentAt >= since }

// progressSample is the result of the latest takeSample. Its times are those of Patience.Running.
type progressSample struct {
	taken       bool
	responses   uint64
	matchIndex  uint64
	leaderIndex uint64        // the last index of the leader's log
	heardAt     time.Duration // when responses last grew
	advancedAt  time.Duration // when the follower was last seen to lack nothing, or to have acknowledged more
	stuck       time.Duration // for how long it has been silent, or has lacked entries without advancing
}

const (
	// unconfirmed is the time of an acknowledgement that has not arrived.
	unconfirmed = time.Duration(math.MinInt64)
	// maxSkippedHeartbeats limits the heartbeats that are skipped for each one that is sent. Even a follower that is always
	// busy needs some, because only they carry leaderProgress.
	maxSkippedHeartbeats = 2
	// maxCaughtUpLag is how many entries a follower may lack and still count as caught up: about one message's worth.
	maxCaughtUpLag = 64
)

// beginTerm discards the progress of the previous term.
func (p *progress) beginTerm(term uint64) {
	p.termProgress = termProgress{term: term, lastAckedSend: unconfirmed, lastEchoed: unconfirmed}
}

func (p progress) state() followerState {
	switch {
	case p.removed:
		return stateRemoved
	case p.snapshotsInFlight > 0:
		return stateSnapshot
	case p.pinnedIndex != 0:
		return stateCatchUp
	case p.pipeline != nil:
		return statePipeline
	}
	return stateProbe
}

// isRecovering reports whether the follower is receiving a snapshot or catching up after one.
func (p progress) isRecovering() bool {
	state := p.state()
	return state == stateSnapshot || state == stateCatchUp
}

// skipHeartbeat reports whether a heartbeat is unnecessary, because a request sent at ackedSince or later was acknowledged.
// It counts the skipped ones.
func (p *progress) skipHeartbeat(ackedSince time.Duration) bool {
	if p.lastAckedSend < ackedSince {
		return false
	}
	if p.skippedHeartbeats == maxSkippedHeartbeats {
		p.skippedHeartbeats = 0
		return false
	}
	p.skippedHeartbeats++
	return true
}

// recordAck records that the follower has accepted q, which was sent at the given time. It ends a catch-up once the
// follower is within maxCaughtUpLag of the commit index, unless it still needs its pin.
func (p *progress) recordAck(q *raft.AppendEntriesRequest, sentAt time.Duration, shortOfSpace, needsPin bool) {
	index := lastIndexOf(q)
	p.responses++
	p.matchIndex = max(p.matchIndex, index)
	p.lastAckedSend = max(p.lastAckedSend, sentAt)
	p.shortOfSpace = shortOfSpace
	if p.pinnedIndex == 0 || index == 0 {
		return
	}
	p.pinnedIndex = index
	if index+maxCaughtUpLag >= q.LeaderCommitIndex && !needsPin {
		p.pinnedIndex = 0
	}
}

// recordPromise records the response to a heartbeat that was sent at the given time of the lease clock. A duration of 0
// means that the replica made no promise.
func (p *progress) recordPromise(sentAt, duration time.Duration) {
	switch {
	case duration <= 0:
		p.promise = receivedPromise{}
	case !p.promise.given || sentAt >= p.promise.sentAt:
		p.promise = receivedPromise{given: true, sentAt: sentAt, expiresAt: sentAt + duration}
	}
}

// takeSample compares the progress with the previous sample. leaderIndex is the last index of the leader's log.
func (p *progress) takeSample(leaderIndex uint64, now time.Duration) {
	s := &p.sample
	if !s.taken || s.responses != p.responses {
		s.heardAt = now
	}
	if !s.taken || s.matchIndex != p.matchIndex || p.matchIndex >= s.leaderIndex {
		s.advancedAt = now
	}
	s.taken, s.responses, s.matchIndex, s.leaderIndex = true, p.responses, p.matchIndex, leaderIndex
	s.stuck = now - min(s.heardAt, s.advancedAt)
}
