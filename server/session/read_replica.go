package session

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/session/internal/multi"
)

// A replica answers the reads of a READONLY connection from its own, possibly stale, data. That includes read-only transactions,
// which client libraries use to get a key's value and TTL atomically. read_follower.go has the linearizable reads.

// replicaMayAnswer reports whether a request runs in sh although another node leads that shard. The replica can still give the
// request up, with leaveToLeader.
func (s *session) replicaMayAnswer(r *request, sh *node.Shard) bool {
	switch e := r.entry; {
	case r.needsLeader || s.host.Node.HasDamage():
		return false
	case e.Own != nil && !r.isExec():
		return e.Own.Channels != nil && s.inCluster() && s.readOnly // nodes relay the messages
	case !s.mayReadStale(sh) || sh.Engine.AppliedIndex() == 0:
	case !r.isExec():
		return e.Row.IsRead() || s.isReadOnlyScript(e.Row, r.args)
	case s.watches.local != nil || s.multi.Flags&command.Write != 0:
	case s.inCluster() || s.multi.ServerSteps == multi.NoServerSteps && s.readsLocally(sh):
		return true
	}
	r.onFollower = s.followerMayAnswer(r, sh)
	return r.onFollower
}

// mayReadStale reports whether the session accepts stale data from sh. A node with damage leaves them to the leaders.
func (s *session) mayReadStale(sh *node.Shard) bool {
	return (s.readOnly && !s.host.Config.Load().Cluster.LinearizableReads || s.readsLocally(sh)) && !s.host.Node.HasDamage()
}

// readsLocally reports whether read-replica-local-reads applies to the session. Reads after WATCH go to the leader, or EXEC could act on a value
// that was stale before the WATCH.
func (s *session) readsLocally(sh *node.Shard) bool {
	return sh.Internal().ServesLocalReads() && s.forwards() && !s.upstreams.watch()
}
