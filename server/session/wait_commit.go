package session

import (
	"math"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
)

// A write is acknowledged only once a quorum has it. Behind unfinished calls, a WAIT or WAITAOF that asks for no more than that
// therefore needs no wait of its own, and the client's node answers it after those calls. One that asks for more stops its
// connection, as in Redis.

// ackRequest is a parsed WAIT or WAITAOF.
type ackRequest struct {
	synced   bool // it is a WAITAOF
	replicas int64
}

// parseAckRequest parses the arguments of WAIT or WAITAOF. ok is false if they are unusual, which the handler then examines.
func parseAckRequest(args [][]byte) (x ackRequest, ok bool) {
	var numbers [3]int64
	for i, arg := range args[1:] {
		n, valid := value.ParseInt(arg)
		if !valid || n < 0 || n > math.MaxInt32 {
			return x, false
		}
		numbers[i] = n
	}
	if len(args) == 3 {
		return ackRequest{replicas: numbers[0]}, true
	}
	return ackRequest{synced: true, replicas: numbers[1]}, numbers[0] <= 1
}

// mayChangeData reports whether a WAIT behind the call asks about it.
func (c *call) mayChangeData() bool {
	if c.isExec() {
		return !c.readOnly
	}
	return c.entry != nil && c.entry.Row.Flags&command.Write != 0
}

// noteFailure records the code of an error that such a call has got.
func (s *session) noteFailure(code string) {
	s.hasLostCall = s.hasLostCall || code == "INDETERMINATE" || code == "CLUSTERDOWN"
}

// holdSatisfiedWait queues a WAIT or WAITAOF behind the unfinished calls if their commits satisfy it. Otherwise it returns proceed.
// If a write among them is lost with its leader, the reply counts no replica.
func (s *session) holdSatisfiedWait(r *request) step {
	x, ok := parseAckRequest(r.args)
	if s.unfinished() == 0 {
		s.hasLostCall = false
		return proceed
	}
	if !ok || s.hasLostCall || s.origin != nil || x.synced && !s.host.SyncsAlways() {
		return proceed
	}
	if replicas, source := s.followersOfCommits(r.db); source != currentReplicas || replicas < x.replicas {
		return proceed
	}
	return s.holdRequest(r, func(r *request) {
		local := int64(1)
		replicas, source := s.followersOfCommits(r.db) // a voter may have been removed
		if source == noReplica || s.hasLostCall {
			local, replicas = 0, 0
		}
		w := s.writer()
		if x.synced {
			w.Array(2)
			w.Int(local)
		}
		w.Int(replicas)
		s.respond(r, w, 0)
	})
}

// quorumSource tells from what this node knows the quorums of some shards.
type quorumSource uint8

const (
	noReplica quorumSource = iota
	currentReplicas
	leaderlessReplicas // that is usual while a former leader's last replies arrive, but may have lasted for long
)

// followersOfCommits returns how many followers have every acknowledged write of the session, at least. It asks the local replicas of
// the shards to which the session may have written.
func (s *session) followersOfCommits(db int) (followers int64, source quorumSource) {
	followers = math.MaxInt64
	for _, o := range s.host.Node.Routing.Load().OwnersOf(s.wroteIn.Union(keyspace.DatabasesOf(db))) {
		if o.Local == nil && s.inCluster() { // clients write only to the shards of their node
			continue
		}
		if o.Local == nil {
			return 0, noReplica
		}
		n, hasLeader := o.Local.Group.FollowersOfCommit()
		followers, source = min(followers, int64(n)), max(source, currentReplicas)
		if !hasLeader {
			source = leaderlessReplicas
		}
	}
	return followers, source
}
