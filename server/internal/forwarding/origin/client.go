// Package origin has the state of a forwarded client on the node that runs its commands. The client is connected to another node,
// which has authenticated it, and has itself been authenticated as a member of the cluster. That node describes the client in an
// Introduction, and precedes commands with headers (package dispatch).
//
// A direct client has the nil *Client. The methods that say so accept it, and give the answer for such a client. Invariants:
//
//   - After one command has been refused, all later ones are. The client's node can then resend them in order.
//   - A header applies to the next command or transaction, and to no other.
//   - The reply to each call of a Stream can outlast this node before the next write is logged (stream.go).
package origin

import (
	"errors"
	"net"
	"net/netip"

	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/gather"
	"github.com/larder-db/larder/server/internal/forwarding/route"
)

// Link describes the connection from the client's node.
type Link struct {
	Addr   net.Addr // the channels of a shared link have the same value
	Shared bool     // it is such a channel; otherwise it is a socket, as of the console
}

// Client is a forwarded client. It belongs to one event loop.
type Client struct {
	link Link

	latest     Introduction // zero before the first one
	introduced bool         // commands may run
	refused    bool         // a command was refused; it is never reset
	counted    bool         // it has sent a command of its own, and so is not only the carrier of parts

	// These are the headers.
	vouch     dispatch.Vouch       // holds until the next one
	stream    *Stream              // holds until the next one; may be nil
	part      *dispatch.PartHeader // may be nil
	ticket    TicketHeader         // of the next pop, if hasTicket is set
	hasTicket bool
	messageID uint64 // may be 0

	coverage *coverage // of the running part, or nil
	receipts receipts
}

// New returns a client that has not been introduced.
func New(link Link) *Client { return &Client{link: link} }

// Introduce replaces the description of the client.
func (c *Client) Introduce(x Introduction) { c.latest, c.introduced = x, true }

// AdmitNode lets the other node use the connection for itself, without an introduction.
func (c *Client) AdmitNode() { c.introduced = true }

// AwaitsIntroduction reports whether commands must be rejected because their client is unknown. c may be nil.
func (c *Client) AwaitsIntroduction() bool { return c != nil && !c.introduced }

var direct Introduction

// Description returns the latest introduction, which the caller must not change. It is zero if c is nil.
func (c *Client) Description() *Introduction {
	if c == nil {
		return &direct
	}
	return &c.latest
}

// IsOnOtherMachine reports whether the client is known not to be on the machine of its node. c may be nil.
func (c *Client) IsOnOtherMachine() bool {
	addr, err := netip.ParseAddrPort(c.Description().Addr)
	return err == nil && !addr.Addr().IsLoopback()
}

// NamesShard reports whether the client's node has chosen the shard among several. c may be nil.
func (c *Client) NamesShard() bool { return c != nil && c.latest.Shard != 0 }

// Adopt turns this node's plan for a request into the one that the client's node has made. part may be nil. Adopt reports false if the
// request cannot run as it is. One of the two nodes then has outdated metadata, and the other one tries again.
func (c *Client) Adopt(p *route.Plan, part *dispatch.PartHeader) bool {
	switch named := c.NamesShard(); {
	case part != nil && part.ForShard:
		*p = route.Plan{Slot: route.NoSlot, Lane: route.Alone}
	case p.Keyless, named && p.Refusal != "", !named && p.Split:
		return false
	}
	p.Split = false // the engine checks keys in several slots
	return true
}

// Refuse records that a command has not run, and returns to the client's node.
func (c *Client) Refuse() { c.refused = true }

// IsRefused reports whether all further commands must return to the client's node. c may be nil.
func (c *Client) IsRefused() bool { return c != nil && c.refused }

// RefusesOn reports whether err means that a call was definitely not applied, and must get dispatch.NotLeaderReply. If so, it calls
// Refuse. c may be nil.
func (c *Client) RefusesOn(err error) bool {
	if c == nil || errors.Is(err, raftfsm.ErrIndeterminate) || !errors.Is(err, raftfsm.ErrNotLeader) && !errors.Is(err, raftfsm.ErrClosed) {
		return false
	}
	c.Refuse()
	return true
}

// MovedReply returns the reply to a call whose slot has left the shard. c may be nil.
func (c *Client) MovedReply() []byte {
	if c != nil && c.link.Shared {
		return []byte(dispatch.MovedReply)
	}
	return []byte(dispatch.NotLeaderReply)
}

// coverage is the state of a part that covers the slots of a shard.
type coverage struct {
	command int
	holds   func() bool
}

// BeginCoverage reports whether a part may run that must cover certain slots. holds reports whether the shard has exactly those.
// command identifies the part among the calls that end before it.
func (c *Client) BeginCoverage(command int, holds func() bool) bool {
	if !holds() {
		return false
	}
	c.coverage = &coverage{command: command, holds: holds}
	return true
}

// IsCovering reports whether EndCoverage must be called for each call that ends. c may be nil.
func (c *Client) IsCovering() bool { return c != nil && c.coverage != nil }

// EndCoverage reports whether the slots have stayed in place while a call ran. If not, it calls Refuse.
func (c *Client) EndCoverage(command int) bool {
	x := c.coverage
	invariants.Check(x != nil, "origin: no part covers slots")
	if command != x.command {
		return true
	}
	c.coverage = nil
	if x.holds() {
		return true
	}
	c.Refuse()
	return false
}

// Count records that the client has sent a command of its own.
func (c *Client) Count() { c.counted = true }

// ID identifies the client of another node, which has a Client for each shard. Those share a link, and therefore a loop. The address
// alone is not enough, because loopback clients of different machines can have the same one.
type ID struct {
	link net.Addr
	addr string
}

// ID returns the client's ID. ok is false if it has none, as for a client on a Unix socket. c may be nil.
func (c *Client) ID() (id ID, ok bool) {
	if c == nil {
		return id, false
	}
	return ID{c.link.Addr, c.latest.Addr}, gather.IdentifiesClient(c.latest.Addr)
}

// Census chooses one Client to stand for each ID in CLIENT LIST. It maps IDs to the highest shard that they have used.
type Census map[ID]uint32

// Add must be called for all clients of a loop before IsSurplus. c may be nil.
func (x Census) Add(c *Client) {
	if id, ok := c.ID(); ok && c.counted && c.latest.Shard > x[id] {
		x[id] = c.latest.Shard
	}
}

// IsSurplus reports whether c only carries parts, or another Client stands for it. c may be nil.
func (x Census) IsSurplus(c *Client) bool {
	id, hasID := c.ID()
	return c.NamesShard() && (!c.counted || hasID && c.latest.Shard != x[id])
}
