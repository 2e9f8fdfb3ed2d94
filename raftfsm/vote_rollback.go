package raftfsm

// A committed entry is lost only if every voter that acknowledged it has lost it, so only if a majority is suspect
// (vote_memory.go). The leader that such a majority elects commits the batch of Options.OnRollback before it serves.
// Until then it stays suspect, and sends no leaderProgress, so its followers do too. If it fails, its successor is
// therefore elected by a suspect majority again, and commits the batch instead.

// maxRollbackReports limits the attempts to commit the batch. The shard must serve even if the batch needs damaged data.
const maxRollbackReports = 3

// trustSoleVoter ends the suspicion of a sole voter, which has no peer to catch up with. The stable store keeps the
// suspicion until the rollback has been reported.
func (g *Group) trustSoleVoter() {
	if g.opts.OnRollback == nil {
		g.lossGuard.clearSuspicion("it is the only voter")
		return
	}
	g.lossGuard.unreported.Store(g.lossGuard.suspect.Swap(false))
}

// owesRollback reports whether a suspect majority has elected this replica in a term in which it does not serve yet.
func (g *Group) owesRollback(term uint64) bool {
	if g.opts.OnRollback == nil || g.barrierTerm.Load() == term {
		return false
	}
	suspects := g.sentry.ballots.suspectsIn(term)
	if g.lossGuard.suspect.Load() || g.lossGuard.unreported.Load() {
		suspects++
	}
	return 2*suspects > g.otherVoters()+1
}

// reportRollback commits the batch of Options.OnRollback if it is owed, and reports whether the leader may serve. All
// entries of earlier terms have been applied.
func (g *Group) reportRollback(term uint64) bool {
	if !g.owesRollback(term) {
		return true
	}
	r := g.lossGuard
	if b := g.opts.OnRollback(); b != nil {
		done := make(chan error, 1)
		g.Propose(&Proposal{Batch: b, Done: func(_ *Proposal, err error) { done <- err }})
		if err := <-done; err != nil && r.failedReports.Add(1) < maxRollbackReports {
			return false
		} else if err != nil {
			g.opts.Logger.Error("acknowledged writes may be missing, and the consumers of change feeds cannot be notified; rebuild their copies of the keys",
				"shard", g.opts.Group, "error", err)
		}
	}
	r.failedReports.Store(0)
	if r.unreported.Swap(false) && !r.suspect.Load() {
		r.persist(false)
	}
	return true
}
