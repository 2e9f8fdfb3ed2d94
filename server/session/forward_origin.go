package session

import (
	"errors"
	"net"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/ledger"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/accounts"
)

// remoteClient describes the client of another node whose commands a session runs. That node has authenticated the
// client, and has itself been authenticated as a member of the cluster.
type remoteClient struct {
	addr      string
	localAddr string // see introduction
	role      clientRole
	// OriginCommand or pubsub.HearCommand has been received
	introduced bool
	refused    bool // a command was refused, so all later ones are too, which keeps their order on resending

	inCluster bool // see introduction.inCluster

	shard    uint32      // see introduction.shard
	counted  bool        // it has sent a command that is not a part
	part     *partHeader // describes the next command or transaction, or nil
	coverage *coverage   // of the running part, or nil
	ticket   *popTicket  // of the next pop, or nil

	vouch dispatch.Vouch // for the next command

	stream        *remoteStream  // of the next command, or nil
	nextMessageID uint64         // for the next command or transaction, or 0
	witnessed     *ledger.Ledger // the ledger for which the session exists, or nil
	sentOutcomes  bool           // of witnessed
	receipts      receipts
}

// remoteID identifies the client of another node. Its sessions share a link, and therefore a loop. The address alone is not
// enough, because loopback clients of different machines can have the same one.
type remoteID struct {
	link net.Addr // the link's channels share this value
	addr string
}

// remoteID returns the ID of a forwarded session's client.
func (s *session) remoteID() remoteID { return remoteID{s.conn.RemoteAddr(), s.origin.addr} }

// notLeaderReply tells the forwarding node that a command was definitely not run because this node is not the leader.
const notLeaderReply = dispatch.NotLeaderReply

// movedReply returns dispatch.MovedReply, or notLeaderReply for a node of a release before 0.8.0.
func (s *session) movedReply() []byte {
	if s.conn.Multiplexed() {
		return []byte(dispatch.MovedReply)
	}
	return []byte(notLeaderReply)
}

// sendWaitingReply reports the resolved IDs of a blocked XREAD to the forwarding node. The session has no unfinished calls.
func (s *session) sendWaitingReply(ids [][]byte) { s.conn.Write(dispatch.WaitingNotice(ids)) }

// resumesWaits reports whether a command that is blocked on keys may run again after a change of leader. A node that uses
// no shared link would resend it with its full timeout, and with an unresolved $ in XREAD.
func (s *session) resumesWaits() bool { return s.origin == nil || s.conn.Multiplexed() }

// closeBlocked closes a blocked session whose client has half-closed the connection, or was killed.
func (s *session) closeBlocked() {
	if s.origin != nil {
		s.conn.Write([]byte(dispatch.LeftReply))
	}
	s.conn.CloseAfterFlush()
}

// acceptIntroduction runs OriginCommand. It disconnects a peer that sends a malformed one.
func (s *session) acceptIntroduction(args [][]byte, w *resp.Writer) {
	x, ok := parseIntroduction(args)
	if !ok {
		s.conn.Close()
		return
	}
	o := s.origin
	o.addr, o.introduced, o.shard = x.addr, true, x.shard
	o.localAddr, o.role = x.localAddr, x.role
	s.identity.Introduce(accounts.RemoteUser{Name: x.user, Limits: x.limits, Worker: x.worker})
	if x.localAddr != "" {
		s.client.connectedAt = s.loop.transport.Now().Add(-x.age)
	}
	s.client.Name, s.client.NoTouch, s.client.ImportSource = x.name, x.noTouch, x.importer
	s.db, s.resp3, s.soleRouting = x.db, x.resp3, nil
	o.inCluster = x.inCluster
	w.Simple(reply.OK)
}

// mustRefuseForwarded reports whether e is a forwarded command that needs the leader, and either this node is not the
// leader of any shard or the session has already refused a command.
func (s *session) mustRefuseForwarded(e *Entry) bool {
	if s.origin == nil || !e.AtLeader() && e.Row.Name != execName {
		return false
	}
	return s.origin.refused || s.host.forwardsAll() && !s.host.Forwarding.Leads()
}

// refuseOnError reports whether err means that a forwarded call was definitely not applied and must get notLeaderReply.
// If so, the session refuses all later commands too.
func (s *session) refuseOnError(err error) bool {
	if s.origin == nil || errors.Is(err, raftfsm.ErrIndeterminate) || !errors.Is(err, raftfsm.ErrNotLeader) && !errors.Is(err, raftfsm.ErrClosed) {
		return false
	}
	s.origin.refused = true
	return true
}

// refuseForwarded sends notLeaderReply for a forwarded command that was not run, and discards any open transaction.
func (s *session) refuseForwarded(r *request) step {
	s.origin.refused, r.exec = true, nil
	s.markRefused(r)
	s.discardTransaction()
	w := s.writer()
	w.Buf = append(w.Buf, notLeaderReply...)
	return s.respond(r, w, untimed)
}

// ServeForwarded serves the forwarded sessions of other nodes. ln must return only connections of authenticated nodes.
func (h *Host) ServeForwarded(ln net.Listener) error { return h.Net.ServeTrusted(peerListener{ln}) }

// ServeLinks is ServeForwarded for shared links.
func (h *Host) ServeLinks(ln net.Listener) error { return h.Net.ServeLinks(peerListener{ln}) }
