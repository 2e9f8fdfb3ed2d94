package session

import (
	"time"

	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/acks"
)

// Package acks evaluates WAIT and WAITAOF. With several shards and without cluster mode, they are split (command_split.go).

// logPosition is an index in a shard's log.
type logPosition = acks.Position

// writtenTo returns a position in the shard's log at or shortly after a write that has just been applied.
func writtenTo(sh *node.Shard) logPosition {
	return logPosition{Shard: sh.ID, Index: sh.Engine.AppliedIndex()}
}

// Acknowledgement is the condition for which WAIT or WAITAOF waits.
type Acknowledgement struct {
	Replicas int64 // number of replicas that must have the writes
	Synced   bool  // replicas count only once they have synced the writes
	Local    bool  // this node must have synced the writes too
	// Answer writes the reply. local is 1 if this node has synced the writes and 0 otherwise, and replicas is the
	// number of replicas that have them.
	Answer func(w *resp.Writer, local, replicas int64)

	goal acks.Goal // set by Await
}

// Writes is a snapshot of a client's write positions and of the replication progress.
type Writes struct {
	progress  *acks.Snapshot
	positions []logPosition
}

// Writes returns the writes that a WAIT of the client covers. ok is false if this node no longer leads all of their
// shards.
func (c Client) Writes() (x Writes, ok bool) {
	s := c.s
	x.progress = s.host.newAckSnapshot()
	switch {
	case s.home.shard != nil && s.isPlaced(): // the client's keys may have come from another shard, or through another session
		x.positions, ok = []logPosition{writtenTo(s.home.shard)}, true
	case s.isPlaced():
		x.positions, ok = x.progress.Current()
	default:
		x.positions, ok = s.lastWrites.Covered(x.progress)
	}
	return x, ok
}

// Await replies through x.Answer once the writes are acknowledged or the deadline until has passed. A zero deadline
// waits indefinitely. Inside EXEC, it replies at once.
func (c Client) Await(w *resp.Writer, writes Writes, x *Acknowledgement, until time.Time) {
	s, progress := c.s, writes.progress
	x.goal = acks.Goal{Request: acks.Request{Replicas: x.Replicas, Synced: x.Synced, Local: x.Local}, Positions: writes.positions, Logged: progress.Logged}
	local, replicas, enough := progress.Count(&x.goal)
	if enough || s.runningExec != nil {
		x.Answer(w, local, replicas)
		return
	}
	for _, p := range writes.positions {
		if sh := s.host.Node.Shard(p.Shard); sh != nil && x.Replicas > 0 {
			sh.Group.Expedite()
		}
	}
	s.host.requestSyncs(progress, &x.goal)
	s.block(forReplicas, x).until(until)
}

// unblockedByRoleChange is Redis's error for a blocked client whose server has become a replica.
const unblockedByRoleChange = "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)"

var forReplicas = &waitKind{name: "replicas", blocked: true, poll: pollAcks, done: writeAcksReply, timeout: writeAcksReply}

// pollAcks implements waitKind.poll for WAIT. The wait is over when enough replicas have the writes or the leadership
// is lost.
func pollAcks(s *session, state any, _ time.Time) bool {
	x, _ := state.(*Acknowledgement)
	a := s.loop.currentAcks()
	_, _, enough := a.Count(&x.goal)
	if !enough {
		s.host.requestSyncs(a, &x.goal)
	}
	return enough || !a.LeadsAll(x.goal.Positions)
}

// writeAcksReply writes the reply of a blocked WAIT or WAITAOF.
func writeAcksReply(s *session, state any, w *resp.Writer) {
	x, _ := state.(*Acknowledgement)
	a := s.loop.currentAcks()
	local, replicas, enough := a.Count(&x.goal)
	if !enough && !a.LeadsAll(x.goal.Positions) {
		w.Error(unblockedByRoleChange)
		return
	}
	x.Answer(w, local, replicas)
}

// currentAcks returns a current snapshot of the replication progress. All sessions in one poll share it.
func (l *Loop) currentAcks() *acks.Snapshot {
	if !l.poller.IsPolling() {
		return l.host.newAckSnapshot()
	}
	if l.acks == nil {
		l.acks = l.host.newAckSnapshot()
	}
	return l.acks
}

func (h *Host) newAckSnapshot() *acks.Snapshot {
	m, st := h.Topology.Map(), h.Node.AOF.Stats()
	a := &acks.Snapshot{Self: h.Node.Member.ID.Node, Logged: st.Written, Synced: st.Written - st.Unsynced, Load: h.Topology.Progress}
	if h.SyncsAlways() { // acknowledged writes are synced, even if later ones are not
		a.Synced = a.Logged
	}
	for i := range m.Shards {
		if m.Shards[i].Leads(m.Self) {
			a.Led = append(a.Led, m.Shards[i].ID)
		}
	}
	return a
}

// requestSyncs asks the nodes that have the writes of g, but are not known to have synced them, to do so now.
func (h *Host) requestSyncs(a *acks.Snapshot, g *acks.Goal) {
	for shard, id := range a.MissingSyncs(g) {
		h.Node.Member.RequestSync(shard, id)
	}
}
