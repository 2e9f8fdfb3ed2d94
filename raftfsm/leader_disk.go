package raftfsm

// Raft's heartbeats do not need the disk, so followers would keep a leader that cannot make progress. While
// Options.Stalled reports true, a leader therefore:
//
//   - sends nothing, so that its followers elect another leader;
//   - serves no reads, and rejects proposals with ErrNotLeader;
//   - fails pending proposals with ErrIndeterminate, because they may be on disk.
//
// A stalled follower does not campaign. When the disk recovers, Raft either discovers the new leader or continues to lead.
// A sole voter never counts as stalled, since no other replica could take over.

// checkDiskStall reports whether the replica is stalled. If that differs from the previous result, it logs the change
// and wakes watchLeadership.
func (g *Group) checkDiskStall(wasStalled bool) (stalled bool) {
	stalled = g.stepsAside()
	if stalled && !wasStalled {
		g.opts.Logger.Error("the disk is unresponsive: this replica cannot lead until it recovers; check the disk", "shard", g.opts.Group)
	}
	if wasStalled && !stalled {
		g.opts.Logger.Warn("the replica may lead again", "shard", g.opts.Group)
	}
	if stalled != wasStalled {
		wakeUp(g.leaderChanges)
	}
	return stalled
}
