package session

import (
	"bytes"
	"sync/atomic"

	"github.com/larder-db/larder/server/resp"
)

// settledCalls counts the forwarded calls whose replies were lost, and the unknown outcomes of all calls.
type settledCalls struct {
	Recovered atomic.Int64 // answered from a ledger
	Resent    atomic.Int64 // writes that a ledger has shown to have had no effect
	Unknown   atomic.Int64 // reported as INDETERMINATE, or by closing the connection
}

// SettledCalls returns the numbers of forwarded calls that the log has answered, of writes that it has allowed to be sent again,
// and of unknown outcomes that clients have met.
func (h *Host) SettledCalls() (recovered, resent, unknown int64) {
	c := &h.settledCalls
	return c.Recovered.Load(), c.Resent.Load(), c.Unknown.Load()
}

// closesInPlaceOf applies unknown-outcome to a reply that is about to be sent, and reports whether it has closed the connection.
func (s *session) closesInPlaceOf(reply resp.Reply) bool {
	if s.origin != nil || !bytes.Equal(reply.Bytes, IndeterminateReply) {
		return false
	}
	s.host.settledCalls.Unknown.Add(1)
	if s.host.Config.Load().Cluster.CloseOnUnknownOutcome {
		s.endReplies()
	}
	return s.repliesEnded
}

// endReplies closes the connection after the output so far.
func (s *session) endReplies() {
	s.repliesEnded = true
	s.conn.CloseAfterFlush()
}
