package session

import "github.com/larder-db/larder/raftfsm/reads"

// While a replica is stalled, as by a long command, its proofs are partial: they permit only the reads whose keys no unapplied entry
// may change (rules B1 to B4 of package reads). Such a verdict holds for one read, and only while the loop keeps the shard's lock.
// The other reads block a second time, until the proof is complete.

// mayBypass reports whether a request is of a kind that may bypass the released entries on a leader.
func (r *request) mayBypass() bool {
	return r.entry.Own == nil && !r.needsWorker && r.entry.Descriptor.RunsOnFollower(r.args)
}

// bypassesReleased reports whether a confirmed leader may answer a request without waiting for its released entries.
func (s *session) bypassesReleased(r *request, ls *loopShard) bool {
	if !r.mayBypass() {
		return false
	}
	s.loop.beginRead(ls)
	keys := reads.Keys{Cells: s.loop.keyCells[:0]}
	ls.addReadKeys(&keys, r.entry.Descriptor, s.db, r.args)
	return ls.shard.Group.MayBypassReleased(keys)
}

// admitForwarded lets a forwarded read proceed on a confirmed leader, unless a follower may have begun an unapplied entry that
// affects it. That follower may track the key, and would never invalidate a value from before the entry.
func (s *session) admitForwarded(r *request, ls *loopShard) step {
	g := ls.shard.Group
	switch {
	case g.AheadOfFollowers(s.arrivedAt):
		return proceed
	case r.mayBypass() && !g.IsStalled() && g.CanRead():
		return s.blockForReleased(ls.shard, g.AwaitReleasedOrStall)
	case s.bypassesReleased(r, ls):
		s.confirmedShard = nil // the next read has other keys
		r.verdict = reads.Bypassed
		return proceed
	}
	return s.awaitReleased(ls.shard)
}
