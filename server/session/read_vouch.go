package session

import (
	"slices"
	"strconv"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/reads"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/resp"
)

// A follower that forwards a read vouches for its leader's term, as it does when it asks for a read index. Among three voters the
// two are a quorum, so the leader needs no confirmation, and the read takes one round trip. The follower checks its term for each
// input of its client, but tells the leader only of changes.

// maxBatchVouches limits the different vouches for the reads of one batch. Three voters have two.
const maxBatchVouches = 2

// renewVouch returns the vouch that must precede the next call, or nil if the previous one still holds.
func (u *upstream) renewVouch() *dispatch.Vouch {
	s := u.session
	if u.remote.vouchedInput == s.inputs {
		return nil
	}
	term := uint64(0)
	if sh := s.host.localReplica(u.shard); sh != nil && s.host.Node.Internal().Supports(reads.VouchLevel) {
		term = sh.Group.VouchedTerm()
	}
	u.remote.vouchedInput = s.inputs
	if term == u.remote.vouchedTerm {
		return nil
	}
	u.remote.vouchedTerm = term
	return &dispatch.Vouch{Shard: u.shard, Term: term, Node: s.host.Forwarding.self}
}

// acceptVouch runs dispatch.VouchCommand. It disconnects a peer that sends a malformed one.
func (s *session) acceptVouch(args [][]byte, w *resp.Writer) {
	if len(args) != 4 {
		s.conn.Close()
		return
	}
	shard, shardErr := strconv.ParseUint(string(args[1]), 10, 32)
	term, termErr := strconv.ParseUint(string(args[2]), 10, 64)
	if shardErr != nil || termErr != nil {
		s.conn.Close()
		return
	}
	s.origin.vouch = dispatch.Vouch{Shard: uint32(shard), Term: term, Node: string(args[3])}
	s.confirmedShard = nil // the previous vouch may have confirmed it
	w.Simple(reply.OK)
}

// vouch returns the vouch for the session's current command, which is zero without one.
func (s *session) vouch() dispatch.Vouch {
	if s.origin == nil {
		return dispatch.Vouch{}
	}
	return s.origin.vouch
}

// accepts reports whether a vouch confirms this node's leadership of the shard.
func (ls *loopShard) accepts(v dispatch.Vouch) bool {
	return v.Term != 0 && v.Shard == ls.shard.ID && ls.shard.Group.AcceptsVouch(raft.ServerID(v.Node), v.Term)
}

// batchVouches holds the vouches for the reads of a batch.
type batchVouches struct {
	list     []dispatch.Vouch
	lacksOne bool
}

func (x *batchVouches) add(v dispatch.Vouch) {
	switch {
	case x.lacksOne || slices.Contains(x.list, v):
	case v.Term == 0 || len(x.list) == maxBatchVouches:
		x.lacksOne = true
	default:
		x.list = append(x.list, v)
	}
}

// confirm reports whether the vouches confirm the leadership for all reads.
func (x *batchVouches) confirm(ls *loopShard) bool {
	return !x.lacksOne && !slices.ContainsFunc(x.list, func(v dispatch.Vouch) bool { return !ls.accepts(v) })
}
