package session

import (
	"net"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/internal/access/accounts"
	"github.com/larder-db/larder/server/internal/access/acl"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/origin"
	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/internal/pubsub"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/uplink"
	"github.com/larder-db/larder/server/session/internal/witness"
	"github.com/larder-db/larder/server/transport"
)

// Package origin has the state of a forwarded client. This file connects it to the session that runs the client's commands.

// IntroduceConsole returns the OriginCommand for a connection on which another node runs commands for u, who has logged in
// to this node's console. Those commands must have passed Forbids and been translated by Table.Original.
func (t *Table) IntroduceConsole(u *acl.User, addr, name string) [][]byte {
	x := origin.Introduction{Addr: addr, Name: name, RESP3: true, NoTouch: true, Console: true, Limits: t.ScriptLimits(u)}
	if u.Name != acl.DefaultName {
		x.User = u.Name
	}
	return x.Encode()
}

// newOrigin returns the client whose commands a connection carries, or nil if the client has connected itself.
func (l *Loop) newOrigin(c *transport.Conn) *origin.Client {
	if !c.Trusted() {
		return nil
	}
	return origin.New(origin.Link{Addr: c.RemoteAddr(), Shared: c.Multiplexed()})
}

// serveNode runs a command that only other nodes may send. It returns proceed for any other name, and disconnects a peer that sends
// a malformed one.
func (s *session) serveNode(r *request) step {
	args, name, w := r.args, string(r.args[0]), s.writer()
	isHeader, isValid := s.origin.AcceptHeader(args)
	switch {
	case isHeader && !isValid:
		s.conn.Close()
	case isHeader:
		if name == dispatch.VouchCommand {
			s.confirmedShard = nil // the previous vouch may have confirmed it
		}
		w.Simple(reply.OK)
	case name == dispatch.ReceivedCommand:
		s.acceptReceived(args[len(args)-1], w)
	case name == origin.Command:
		s.acceptIntroduction(args, w)
	case name == pubsub.HearCommand:
		s.origin.AdmitNode()
		s.serveRelaySubscription(args, w)
	case name == changesCommand:
		s.origin.AdmitNode()
		s.serveChanges(args, w)
	case name == periodsCommand:
		s.host.servePeriods(w)
	case name == dispatch.LedgerCommand:
		if s.witness == nil {
			s.witness = witness.NewService(witnessCluster{s.loop}, s.host.Spool, s.replies.Send)
		}
		s.loop.endRead()
		if len(args) < 2 || !s.witness.Serve(string(args[1]), args[2:], w) {
			s.conn.Close()
		} else if string(args[1]) == witness.ActionOpen {
			s.listener.Node = true // it is no client
		}
	case s.origin.AwaitsIntroduction():
		s.markRefused(r)
		s.conn.Close()
	case name == dispatch.ReadsCommand:
		return s.serveReads(r)
	default:
		return proceed
	}
	return s.respond(r, w, untimed)
}

// acceptIntroduction runs OriginCommand.
func (s *session) acceptIntroduction(args [][]byte, w *resp.Writer) {
	x, ok := origin.ParseIntroduction(args)
	if !ok {
		s.conn.Close()
		return
	}
	s.origin.Introduce(x)
	s.identity.Introduce(accounts.RemoteUser{Name: x.User, Limits: x.Limits, Worker: x.Worker})
	if x.LocalAddr != "" {
		s.client.connectedAt = s.loop.transport.Now().Add(-x.Age)
	}
	s.client.Name, s.client.NoTouch, s.client.ImportSource = x.Name, x.NoTouch, x.Importer
	s.client.Console = x.Console
	s.db, s.resp3, s.soleRouting = x.DB, x.RESP3, nil
	w.Simple(reply.OK)
}

// partHeader describes a part of a split command or transaction.
type partHeader = dispatch.PartHeader

// takeHeaders gives a forwarded request its position in the stream, and the headers that precede it or its transaction. multi is
// the open transaction, or nil.
func (r *request) takeHeaders(o *origin.Client, multi *transaction, watches bool) {
	if r.stream, r.streamSeq = o.Number(); r.stream != nil {
		r.witnessed = r.isWitnessedRead(multi, watches)
	}
	beginsMulti := r.entry != nil && r.entry.Descriptor.Name == "MULTI"
	isLast := r.isExec() || multi == nil && !beginsMulti
	if r.part = o.TakePart(isLast); r.part != nil {
		r.tally = stats.TalliedElsewhere
	}
	if r.entry == nil || !isLast {
		return
	}
	r.messageID = o.TakeMessageID()
	if bare := r.entry.publishes(); r.messageID == 0 && r.stream != nil && (bare || r.isExec()) {
		r.messageID = r.stream.ID(r.streamSeq).MessageID(bare)
	}
}

// beginCoverage reports whether sh has exactly the slots that a part must cover.
func (r *request) beginCoverage(o *origin.Client, sh *node.Shard) bool {
	databases, wanted := r.entry.callIn(r.db, r.args).Covers(), r.part.Digest
	return o.BeginCoverage(r.entry.ID, func() bool {
		digest, stable := node.OwnedDigest(sh.Engine.Keys().Ownership(), databases)
		return stable && digest == wanted
	})
}

// refusesForwarded reports whether a forwarded command needs the leader, and either this node leads no shard or an earlier command
// has been refused.
func (h *Host) refusesForwarded(o *origin.Client, e *Entry) bool {
	return (e.AtLeader() || e.Descriptor.Name == execName) && (o.IsRefused() || h.forwardsAll() && !h.Forwarding.Leads())
}

// notLeaderReply tells the forwarding node that a command was definitely not run because this node is not the leader.
const notLeaderReply = dispatch.NotLeaderReply

// closeBlocked closes a blocked session whose client has half-closed the connection, or was killed.
func (s *session) closeBlocked() {
	if s.origin != nil {
		s.conn.Write([]byte(dispatch.LeftReply))
	}
	s.conn.CloseAfterFlush()
}

// refuseForwarded sends notLeaderReply for a forwarded command that was not run, and discards any open transaction.
func (s *session) refuseForwarded(r *request) step {
	s.origin.Refuse()
	r.exec = nil
	s.markRefused(r)
	s.discardTransaction()
	w := s.writer()
	w.Buf = append(w.Buf, notLeaderReply...)
	return s.respond(r, w, untimed)
}

// ServeForwarded serves the forwarded sessions of other nodes. ln must return only connections of authenticated nodes.
func (h *Host) ServeForwarded(ln net.Listener) error {
	return h.Net.ServeTrusted(uplink.Listener{Listener: ln})
}

// ServeLinks is ServeForwarded for shared links.
func (h *Host) ServeLinks(ln net.Listener) error {
	return h.Net.ServeLinks(uplink.Listener{Listener: ln})
}
