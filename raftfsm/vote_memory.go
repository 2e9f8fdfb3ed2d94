package raftfsm

import (
	"fmt"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
)

// lossGuard tracks whether this replica is suspect, meaning that it may have lost entries that it acknowledged to a
// leader. Its vote could then elect a candidate that lacks those entries too, which would lose acknowledged writes. A
// replica becomes suspect:
//
//   - after a power loss or a failure of the volume, if entries were acknowledged before they were synced (Options.Forgot);
//   - if its volume was rolled back (Options.RolledBack, Group.NoteRollback);
//   - if its log ends before the store's checkpoint, up to which the log was synced;
//   - if its log and store are empty and it is not bootstrapping the group (a new replica is not yet a voter anyway);
//   - if a leader reports an acknowledged index beyond the end of its log.
//
// A suspect replica replicates normally, but rejects TimeoutNow, and can vote or win only in a unanimous election
// (vote_ballot.go). The suspicion ends once its commit index reaches a last log index that a leader has reported, since
// it cannot have acknowledged anything beyond that. The index is taken from the leader's second heartbeat, which was
// built after the first was answered, and thus after this replica started. The suspicion is persisted in the stable
// store, because its cause may no longer be detectable after a restart.
type lossGuard struct {
	group   *Group
	indexes func() (last, committed uint64, ok bool) // Group.logIndexes

	startupReason string // why the replica was suspect at startup, or ""
	suspect       atomic.Bool
	unreported    atomic.Bool  // see trustSoleVoter
	failedReports atomic.Int32 // see reportRollback
	unlogged      atomic.Bool  // the suspicion was not logged, so its end is not logged either
	mu            struct {
		lock.Leaf
		leader     string // the sender of the counted heartbeats
		term       uint64
		heartbeats int    // received from leader in term
		target     uint64 // the commit index at which the suspicion ends; 0 if not known yet
	}
}

var keySuspect = []byte("MayHaveForgotten")

// observeLeader strips the leaderProgress, if any, from the address in a leader's message. It uses the progress to
// detect lost entries and to set the catch-up target, and clears the suspicion if the target is reached.
func (r *lossGuard) observeLeader(m *raft.AppendEntriesRequest) {
	p, ok := cutProgress(m)
	if !ok || m.Term < r.group.sentry.fence.term.Load() { // only heartbeats go on, so a link's reader never waits for the stable store
		return
	}
	if own, _, ok := r.indexes(); ok && own < p.matchIndex && !r.suspect.Load() {
		r.beginSuspicion(fmt.Sprintf("it has acknowledged entries up to %d to its leader, and its log ends at %d: the end of the log was lost or removed", p.matchIndex, own))
	}
	if !r.suspect.Load() {
		return
	}
	r.mu.Lock()
	if r.mu.term != m.Term || r.mu.leader != string(m.ID) {
		r.mu.term, r.mu.leader, r.mu.heartbeats = m.Term, string(m.ID), 0
	}
	if r.mu.heartbeats++; r.mu.heartbeats == 2 {
		r.mu.target = max(p.lastIndex, p.matchIndex)
	}
	r.mu.Unlock()
	r.clearIfCaughtUp()
}

const suspectWarning = "this replica may have forgotten entries that it acknowledged: until it has caught up, it votes only in unanimous elections"

// beginSuspicion marks the running replica as suspect, logs the reason and persists the state.
func (r *lossGuard) beginSuspicion(why string) {
	r.mu.Lock()
	r.mu.heartbeats, r.mu.target = 0, 0
	r.mu.Unlock()
	r.suspect.Store(true)
	r.unlogged.Store(false)
	r.warn(suspectWarning, why)
	r.persist(true)
}

// beginSuspicionAtStart marks the replica as suspect before Raft starts. The consequence depends on the configuration,
// which is not known yet, so logging is left to logStartupLoss.
func (r *lossGuard) beginSuspicionAtStart(why string) {
	r.startupReason = why
	r.suspect.Store(true)
	r.unlogged.Store(true)
	r.persist(true)
}

// logStartupLoss warns about a possible loss found at startup. A sole voter cannot recover the entries from another
// replica, so its warning is about missing writes. Nothing is logged for an empty replica, or for a sole voter's power
// loss, which the node reports once for all shards.
func (r *lossGuard) logStartupLoss(sole bool) {
	switch {
	case r.startupReason == "" || r.startupReason == reasonEmpty || sole && r.startupReason == reasonPowerLoss:
	case sole:
		r.warn("acknowledged writes may be missing", r.startupReason)
	case r.suspect.Load():
		r.unlogged.Store(false)
		r.warn(suspectWarning, r.startupReason)
	}
}

// clearIfCaughtUp ends the suspicion if the commit index has reached the target.
func (r *lossGuard) clearIfCaughtUp() {
	if !r.suspect.Load() {
		return
	}
	r.mu.Lock()
	target := r.mu.target
	r.mu.Unlock()
	if _, committed, _ := r.indexes(); target != 0 && committed >= target {
		r.clearSuspicion("it has caught up with a leader")
	}
}

// clearSuspicion ends the suspicion, if any, and persists that.
func (r *lossGuard) clearSuspicion(why string) {
	if !r.suspect.CompareAndSwap(true, false) {
		return
	}
	r.persist(false)
	if !r.unlogged.Load() {
		r.warn("this replica takes part in elections again", why)
	}
}

// MayHaveForgotten reports whether this replica may have lost entries that it acknowledged. Until it has caught up with
// a leader, its vote counts only in a unanimous election.
func (g *Group) MayHaveForgotten() bool { return g.lossGuard.suspect.Load() }

// logIndexes returns the last index that Raft has stored, and the part of its commit index that a power failure cannot take. ok is
// false before Raft has started.
func (g *Group) logIndexes() (last, committed uint64, ok bool) {
	i := g.running.Load()
	if i == nil {
		return 0, 0, false
	}
	return i.raft.LastIndex(), g.followers.logSync.limit(i.raft.CommitIndex()), true
}

// persist writes the suspect flag to the stable store. A failure is fatal.
func (r *lossGuard) persist(suspect bool) {
	v := uint64(0)
	if suspect {
		v = 1
	}
	_ = r.group.stable.SetUint64(keySuspect, v)
	wakeUp(r.group.damage.wakeRepair) // an abstention ends with the suspicion
}

func (r *lossGuard) warn(msg, because string) {
	r.group.opts.Logger.Warn(msg, "shard", r.group.opts.Group, "because", because)
}

// reasonEmpty is the reason why an empty replica is suspect. That is normal for a new replica, and is not logged.
const reasonEmpty = "it has neither a log nor a checkpoint"

const reasonPowerLoss = "the machine restarted, or its volume failed or was mounted again, without a clean shutdown, and entries were acknowledged before they were synced"

const reasonRolledBack = "its data directory is a copy, and the node may have run since that was made"

// NoteRollback makes a running replica suspect because its files are an older copy. A sole voter has no peer to catch up with.
func (g *Group) NoteRollback() {
	if !g.IsSoleVoter() {
		g.lossGuard.beginSuspicion(reasonRolledBack)
	}
}

// detectLogLoss marks the replica as suspect if reconcile returned a lossReason, the options report a loss, or the stable
// store records an earlier suspicion. It does nothing when Raft is restarted within an open group.
func (g *Group) detectLogLoss(lossReason string) error {
	if g.running.Load() != nil { // after a snapshot install the log is expected to end before the checkpoint
		return nil
	}
	before, err := stableUint64(g.stable, keySuspect)
	if err != nil {
		return err
	}
	switch {
	case g.abstention.isDamage():
		lossReason = reasonLogLost
	case lossReason != "":
	case g.opts.RolledBack:
		lossReason = reasonRolledBack
	case g.opts.Forgot:
		lossReason = reasonPowerLoss
	case before != 0 || g.abstention.isActive():
		lossReason = "it had not caught up before its last shutdown"
	default:
		return nil
	}
	g.lossGuard.beginSuspicionAtStart(lossReason)
	return nil
}

// recheckSuspicion ends the suspicion if the replica has caught up or serves as leader. A suspect leader was elected
// unanimously or is the only voter.
func (g *Group) recheckSuspicion() {
	if !g.lossGuard.suspect.Load() {
		return
	}
	if g.CanRead() {
		g.lossGuard.clearSuspicion("it is the leader")
		return
	}
	g.lossGuard.clearIfCaughtUp()
}
