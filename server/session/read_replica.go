package session

import (
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/raftfsm/reads"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/session/internal/multi"
)

// With linearizable-replica-reads no, a replica answers the reads of a READONLY connection from its own, possibly stale, data. That
// includes read-only transactions, which client libraries use to get a key's value and TTL atomically. read_follower.go has the linearizable reads.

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
		return e.Descriptor.IsRead() || s.isReadOnlyScript(e.Descriptor, r.args)
	case s.watches.local != nil || s.multi.Flags&command.Write != 0:
	case s.inCluster() || s.multi.ServerSteps == multi.NoServerSteps && s.readsLocally(sh):
		return true
	}
	r.onFollower = s.followerTakes(r, sh)
	return r.onFollower
}

// mayReadStale reports whether the session accepts stale data from sh. A node with damage leaves them to the leaders.
func (s *session) mayReadStale(sh *node.Shard) bool {
	return (s.readOnly && s.host.servesStale(sh, s.loop.transport.Now()) || s.readsLocally(sh)) && !s.host.Node.HasDamage()
}

// maxReplicaSilence is how long a replica serves stale data without hearing from a leader. It is Redis's default cluster-node-timeout.
const maxReplicaSilence = 15 * time.Second

// servesStale reports whether the replica sh answers READONLY connections without asking its leader.
func (h *Host) servesStale(sh *node.Shard, now time.Time) bool {
	return !h.Config.Load().Cluster.LinearizableReads && now.Sub(sh.Group.LastContact()) < maxReplicaSilence && h.allowsStale(sh, now)
}

// allowsStale applies replica-serve-stale-data to the replica sh.
func (h *Host) allowsStale(sh *node.Shard, now time.Time) bool {
	c := &h.Config.Load().Cluster
	return c.ServeStaleData || now.Sub(sh.Group.LastContact()) < c.ElectionTimeout
}

// awaitCurrent waits until the replica sh may answer a READONLY connection's read without keys, and reports whether it may. It must
// not be called on a loop.
func (h *Host) awaitCurrent(sh *node.Shard) bool {
	if h.servesStale(sh, time.Now()) {
		return true
	}
	var evidence reads.Evidence
	arrived, deadline := sh.Group.Uptime(), time.Now().Add(h.retryTimeout)
	for time.Now().Before(deadline) {
		switch sh.Group.AdmitRead(&arrived, &evidence, &reads.Keys{All: true}) {
		case reads.Wait:
			proven := make(chan reads.Proof, 1)
			sh.Group.ProveReads(func(p reads.Proof, ok bool) {
				if ok {
					proven <- p
				}
				close(proven)
			})
			if p, ok := <-proven; ok {
				evidence.Add(p)
				continue
			}
		case reads.Refused:
		default:
			return true
		}
		if backoff.Sleep(sh.Ctx, loopPollInterval) != nil {
			break
		}
	}
	return false
}

// readsLocally reports whether read-replica-local-reads applies to the session. Reads after WATCH go to the leader, or EXEC could act on a value
// that was stale before the WATCH.
func (s *session) readsLocally(sh *node.Shard) bool {
	return sh.ServesLocalReads() && s.forwards() && !s.upstreams.watch() && s.host.allowsStale(sh, s.loop.transport.Now())
}
