package session

import (
	"math"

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

// noteFailure records the code of an error that a command has got.
func (s *session) noteFailure(code string) {
	s.hasLostCall = s.hasLostCall || code == "INDETERMINATE" || code == "CLUSTERDOWN"
}

// holdSatisfiedWait queues a WAIT or WAITAOF behind the unfinished calls if their commits satisfy it. Otherwise it returns proceed.
// If one of those calls is lost with its leader, the reply counts no replica.
func (s *session) holdSatisfiedWait(r *request) step {
	x, ok := parseAckRequest(r.args)
	if s.unfinished() == 0 {
		s.hasLostCall = false
		return proceed
	}
	if !ok || s.hasLostCall || s.origin != nil || x.synced && !s.host.SyncsAlways() {
		return proceed
	}
	if replicas, known := s.followersOfCommits(r.db); !known || replicas < x.replicas {
		return proceed
	}
	return s.holdRequest(r, func(r *request) {
		local := int64(1)
		replicas, known := s.followersOfCommits(r.db) // a voter may have been removed
		if !known || s.hasLostCall {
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

// followersOfCommits returns how many followers have every acknowledged write of the session, at least. known is false if this node
// lacks a current replica of a shard to which the session may have written.
func (s *session) followersOfCommits(db int) (followers int64, known bool) {
	followers = math.MaxInt64
	for _, o := range s.host.Node.Routing.Load().OwnersOf(s.wroteIn.Union(keyspace.DatabasesOf(db))) {
		if o.Local == nil && s.inCluster() { // clients write only to the shards of their node
			continue
		}
		if o.Local == nil {
			return 0, false
		}
		n, ok := o.Local.Group.FollowersOfCommit()
		if !ok {
			return 0, false
		}
		followers, known = min(followers, int64(n)), true
	}
	return followers, known
}
