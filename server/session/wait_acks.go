package session

import (
	"slices"
	"time"

	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// WAIT and WAITAOF cover the shards to which the connection has written. Their result is the minimum, over those
// shards, of the number of replicas that have the writes. For a connection without writes, they cover the current state
// of all shards that this node leads. With several shards and without cluster mode, they are split (command_split.go).

// logPosition is an index in a shard's log.
type logPosition struct {
	shard uint32
	index uint64
}

// writtenTo returns a position in the shard's log at or shortly after a write that has just been applied.
func writtenTo(sh *node.Shard) logPosition { return logPosition{sh.ID, sh.Engine.AppliedIndex()} }

// writePositions holds the log position of a session's last write to each shard.
type writePositions struct {
	latest logPosition   // the most recent write; index is 0 if there is none
	others []logPosition // the last writes to other shards
}

// record records a write. It is optimized for many consecutive writes to one shard.
func (x *writePositions) record(at logPosition) {
	if x.latest.shard != at.shard {
		i := slices.IndexFunc(x.others, func(p logPosition) bool { return p.shard == at.shard })
		if i < 0 {
			i = len(x.others)
			x.others = append(x.others, logPosition{})
		}
		x.others[i] = x.latest
		if x.latest.index == 0 {
			x.others = slices.Delete(x.others, i, i+1)
		}
	}
	x.latest = at
}

// all returns the positions, or nil if there were no writes.
func (x *writePositions) all() []logPosition {
	if x.latest.index == 0 {
		return nil
	}
	return append([]logPosition{x.latest}, x.others...)
}

// Acknowledgement is the condition for which WAIT or WAITAOF waits.
type Acknowledgement struct {
	Replicas int64 // number of replicas that must have the writes
	Synced   bool  // replicas count only once they have synced the writes
	Local    bool  // this node must have synced the writes too
	// Answer writes the reply. local is 1 if this node has synced the writes and 0 otherwise, and replicas is the
	// number of replicas that have them.
	Answer func(w *resp.Writer, local, replicas int64)

	positions []logPosition
	logged    int64 // end of this node's log when the wait began
}

// Writes is a snapshot of a client's write positions and of the replication progress.
type Writes struct {
	acks      *ackSnapshot
	positions []logPosition
}

// Writes returns the writes that a WAIT of the client covers. ok is false if this node no longer leads all of their
// shards.
func (c Client) Writes() (x Writes, ok bool) {
	x.acks = c.s.host.newAckSnapshot()
	x.positions, ok = c.s.positionsToAwait(x.acks)
	return x, ok
}

// Await replies through x.Answer once the writes are acknowledged or the deadline until has passed. A zero deadline
// waits indefinitely.
func (c Client) Await(w *resp.Writer, writes Writes, x *Acknowledgement, until time.Time) {
	x.positions = writes.positions
	c.s.awaitAcks(w, writes.acks, x, until)
}

// unblockedByRoleChange is Redis's error for a blocked client whose server has become a replica.
const unblockedByRoleChange = "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)"

// positionsToAwait returns the log positions that a WAIT of this session covers. It returns false if this node does not
// lead all of their shards. It then forgets the writes to those shards, so that a later WAIT for writes to other shards
// can succeed.
func (s *session) positionsToAwait(a *ackSnapshot) (positions []logPosition, ok bool) {
	if sh := s.home.shard; sh != nil && s.isPlaced() { // the client's keys may have come from another shard, or through another session
		return []logPosition{writtenTo(sh)}, true
	}
	if s.pipeline.wroteAway {
		s.pipeline.wroteAway = false
		return nil, false
	}
	if positions = s.lastWrites.all(); positions == nil || s.isPlaced() {
		positions = nil
		for i := range a.shards.Shards {
			if sh := &a.shards.Shards[i]; sh.Leads(a.shards.Self) {
				positions = append(positions, logPosition{sh.ID, a.shardProgress(sh.ID).Applied})
			}
		}
		return positions, len(positions) > 0
	}
	if ok = a.leadsAll(positions); ok {
		return positions, true
	}
	s.lastWrites = writePositions{}
	for _, p := range positions {
		if a.leadsAll([]logPosition{p}) {
			s.lastWrites.record(p)
		}
	}
	return nil, false
}

var forReplicas = &waitKind{name: "replicas", blocked: true, poll: pollAcks, done: writeAcksReply, timeout: writeAcksReply}

// awaitAcks replies immediately if x is satisfied or the command runs inside EXEC. Otherwise it blocks the session
// until x is satisfied or the deadline passes.
func (s *session) awaitAcks(w *resp.Writer, a *ackSnapshot, x *Acknowledgement, until time.Time) {
	x.logged = a.logged
	local, replicas, enough := a.count(x)
	if enough || s.runningExec != nil {
		x.Answer(w, local, replicas)
		return
	}
	a.expedite(x)
	a.requestSyncs(x)
	s.blockUntil(forReplicas, x, until)
}

// pollAcks implements waitKind.poll for WAIT. The wait is over when enough replicas have the writes or the leadership
// is lost.
func pollAcks(s *session, state any, _ time.Time) bool {
	x, _ := state.(*Acknowledgement)
	a := s.loop.currentAcks()
	_, _, enough := a.count(x)
	if !enough {
		a.requestSyncs(x)
	}
	return enough || !a.leadsAll(x.positions)
}

// writeAcksReply writes the reply of a blocked WAIT or WAITAOF.
func writeAcksReply(s *session, state any, w *resp.Writer) {
	x, _ := state.(*Acknowledgement)
	a := s.loop.currentAcks()
	local, replicas, enough := a.count(x)
	if !enough && !a.leadsAll(x.positions) {
		w.Error(unblockedByRoleChange)
		return
	}
	x.Answer(w, local, replicas)
}

// currentAcks returns a current snapshot of the replication progress. All sessions in one poll share it.
func (l *Loop) currentAcks() *ackSnapshot {
	if !l.polling {
		return l.host.newAckSnapshot()
	}
	if l.acks == nil {
		l.acks = l.host.newAckSnapshot()
	}
	return l.acks
}

// ackSnapshot is the replication progress at one point in time. Each shard's progress is loaded on first use.
type ackSnapshot struct {
	host     *Host
	shards   *node.ClusterMap
	progress map[uint32]*node.ShardProgress
	logged   int64 // offset up to which this node's log is written
	synced   int64 // offset up to which it is synced
}

func (h *Host) newAckSnapshot() *ackSnapshot {
	a := &ackSnapshot{host: h, shards: h.Topology.Map(), progress: map[uint32]*node.ShardProgress{}}
	st := h.Node.AOF.Stats()
	a.logged, a.synced = st.Written, st.Written-st.Unsynced
	if h.SyncsAlways() { // acknowledged writes are synced, even if later ones are not
		a.synced = a.logged
	}
	return a
}

// shardProgress returns the progress of a shard's replicas.
func (a *ackSnapshot) shardProgress(shard uint32) *node.ShardProgress {
	p := a.progress[shard]
	if p == nil {
		at := a.host.Topology.Progress(shard)
		p = &at
		a.progress[shard] = p
	}
	return p
}

// leadsAll reports whether this node leads the shards of all positions.
func (a *ackSnapshot) leadsAll(positions []logPosition) bool {
	return !slices.ContainsFunc(positions, func(p logPosition) bool {
		i := slices.IndexFunc(a.shards.Shards, func(s node.ClusterShard) bool { return s.ID == p.shard })
		return i < 0 || !a.shards.Shards[i].Leads(a.shards.Self)
	})
}

// count returns whether this node has synced the writes of x (0 or 1), how many replicas have them, and whether that
// satisfies x.
func (a *ackSnapshot) count(x *Acknowledgement) (local, replicas int64, enough bool) {
	if a.synced >= x.logged {
		local = 1
	}
	for i, pos := range x.positions {
		n := int64(0)
		for _, r := range a.shardProgress(pos.shard).Replicas {
			if !x.Synced && r.Held >= pos.index || x.Synced && r.Synced >= pos.index {
				n++
			}
		}
		if i == 0 || n < replicas {
			replicas = n
		}
	}
	return local, replicas, replicas >= x.Replicas && (!x.Local || local > 0)
}

// expedite makes the shards of x replicate without pauses, if x waits for replicas.
func (a *ackSnapshot) expedite(x *Acknowledgement) {
	for _, pos := range x.positions {
		if sh := a.host.Node.Shard(pos.shard); sh != nil && x.Replicas > 0 {
			sh.Group.Expedite()
		}
	}
}

// requestSyncs asks the nodes that have the writes of x, but are not known to have synced them, to do so now.
func (a *ackSnapshot) requestSyncs(x *Acknowledgement) {
	if !x.Synced {
		return
	}
	member := a.host.Node.Member
	for _, pos := range x.positions {
		if x.Local && a.synced < x.logged {
			member.RequestSync(pos.shard, member.ID.Node)
		}
		for _, r := range a.shardProgress(pos.shard).Replicas {
			if x.Replicas > 0 && r.Held >= pos.index && r.Synced < pos.index {
				member.RequestSync(pos.shard, r.Node)
			}
		}
	}
}
