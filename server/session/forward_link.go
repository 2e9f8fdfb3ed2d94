package session

import (
	"context"
	"net"

	"github.com/larder-db/larder/server/session/internal/uplink"
)

// Package uplink has a loop's connections to other nodes. This file tells it how to reach them.

// linkCheckTicks is the number of ticks between runs of maintainLinks.
const linkCheckTicks = 5

// routeTo returns the way to a node, which may be this one.
func (l *Loop) routeTo(node string) uplink.Route {
	f := l.host.Forwarding
	r := uplink.Route{Group: f.uplinks, DialLink: f.DialLink}
	switch {
	case node == f.self:
		r.DialLink = l.host.dialSelf
	case l.id == 0 && f.DialFirstLink != nil:
		r.DialLink = f.DialFirstLink
	}
	return r
}

// dialSelf opens a link to this node. If it becomes the leader while a session has calls to resend, they take the usual
// forwarding path.
func (h *Host) dialSelf(context.Context, string) (net.Conn, error) {
	here, there, err := h.Net.Pair()
	if err == nil {
		h.Net.AdoptLink(there)
	}
	return here, err
}

// maintainLinks opens links to the candidates for the leadership if the loop has clients, and closes idle links. It is
// called on each tick.
func (l *Loop) maintainLinks() {
	if l.ticks%linkCheckTicks != 0 || len(l.sessions) == 0 && l.uplinks.IsEmpty() || l.host.Forwarding == nil { // set after the loops start
		return
	}
	var candidates []string
	if f := l.host.Forwarding; f.Candidates != nil && l.draining == nil && l.hasSession(directClient) {
		candidates = f.Candidates()
	}
	l.uplinks.Maintain(candidates)
}
