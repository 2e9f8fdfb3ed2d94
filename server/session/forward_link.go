package session

import (
	"context"
	"errors"
	"net"
	"slices"
	"time"

	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/internal/forwarding/mux"
)

// Each loop has one shared link to each node to which it forwards, and one to each node that may become the leader. A
// failover therefore costs no handshake, however many clients there are.

// nodeLink is a loop's shared link to one node, which may be this node.
type nodeLink struct {
	loop *Loop
	node string
	link *mux.Link // nil unless it is open

	waiting  []*uplink
	dialing  bool
	failures int       // consecutive dials that failed
	failedAt time.Time // of the last of them
	err      error     // of the last of them
	usedAt   time.Time
}

const (
	// sharedLinksLevel is the feature level from which all nodes have shared links.
	sharedLinksLevel = 8

	linkDialTimeout = 3 * time.Second
	// After a failed dial, uplinks fail at once for a delay that doubles from minLinkBackoff to maxLinkBackoff.
	minLinkBackoff = 5 * time.Millisecond
	maxLinkBackoff = 200 * time.Millisecond
	// spareLinkBackoff is the delay before a link that no uplink waits for is dialed again.
	spareLinkBackoff = 2 * time.Second
	// oldReleaseBackoff is how long a node that lacks shared links is assumed not to have been upgraded.
	oldReleaseBackoff = 5 * time.Second
	// linkIdleTimeout is how long a link that is neither used nor to a candidate stays open.
	linkIdleTimeout = time.Minute
	// linkCheckTicks is the number of ticks between runs of maintainLinks.
	linkCheckTicks = 5
)

// openUplink starts connecting to a new session on node.
func (l *Loop) openUplink(node string, user uplinkUser) *uplink {
	k, n := &uplink{loop: l, node: node, user: user}, l.linkTo(node)
	if n.waiting = append(n.waiting, k); len(n.waiting) == 1 {
		l.transport.Post(n.serveWaiting)
	}
	return k
}

func (l *Loop) linkTo(node string) *nodeLink {
	n := l.links[node]
	if n == nil {
		n = &nodeLink{loop: l, node: node}
		l.links[node] = n
	}
	n.usedAt = l.transport.Now()
	return n
}

// lacksSharedLinks reports whether each uplink needs a socket of its own. A node that starts or stops lacks the service too,
// so its refusal counts only in a cluster that may have a release before 0.8.0.
func (n *nodeLink) lacksSharedLinks() bool {
	h := n.loop.host
	switch {
	case n.node != h.Forwarding.self && h.Forwarding.DialLink == nil:
		return true
	case h.Node.Internal().Supports(sharedLinksLevel):
		return false
	}
	return errors.Is(n.err, peer.ErrUnknownService) && n.sinceFailure() < oldReleaseBackoff
}

func (n *nodeLink) sinceFailure() time.Duration { return n.loop.transport.Now().Sub(n.failedAt) }

// serveWaiting connects or fails the waiting uplinks, or dials the link for them.
func (n *nodeLink) serveWaiting() {
	if n.dialing || len(n.waiting) == 0 {
		return
	}
	sockets := n.lacksSharedLinks()
	backoff := min(minLinkBackoff<<min(n.failures, 8), maxLinkBackoff)
	if n.link == nil && !sockets && (n.err == nil || n.sinceFailure() >= backoff) {
		n.dial()
		return
	}
	list := n.waiting
	n.waiting = nil
	for _, k := range list {
		switch {
		case k.closed:
		case n.link != nil:
			k.openChannel(n.link)
		case sockets:
			k.dialSocket()
		default:
			k.lose(n.err)
		}
	}
}

// dial starts opening the link in the background.
func (n *nodeLink) dial() {
	h, f := n.loop.host, n.loop.host.Forwarding
	dial := f.DialLink
	if n.node == f.self {
		dial = h.dialSelf
	}
	n.dialing = true
	f.goroutines.Go(func() {
		ctx, cancel := context.WithTimeout(f.ctx, linkDialTimeout)
		defer cancel()
		conn, err := dial(ctx, n.node)
		if !n.loop.transport.Post(func() { n.afterDial(conn, err) }) && err == nil {
			_ = conn.Close() // never used
		}
	})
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

func (n *nodeLink) afterDial(conn net.Conn, err error) {
	if n.dialing = false; err == nil {
		if n.link = n.loop.transport.StartLink(wrapPeerConn(conn), n.afterClose); n.link == nil {
			err = mux.ErrClosed
		}
	}
	if n.err = err; err == nil {
		n.failures = 0
	} else {
		n.failures, n.failedAt = n.failures+1, n.loop.transport.Now()
	}
	n.serveWaiting()
}

func (n *nodeLink) afterClose(err error) {
	if errors.Is(err, mux.ErrUnresponsive) || errors.Is(err, mux.ErrProtocol) {
		n.loop.host.Forwarding.log.Warn("closing the link for forwarded clients", "node", n.node, "clients", n.link.Channels(), "error", err)
	}
	n.link = nil
}

// maintainLinks opens links to the candidates for the leadership if the loop has clients, and closes idle links. It is
// called on each tick.
func (l *Loop) maintainLinks() {
	if l.ticks%linkCheckTicks != 0 || len(l.links) == 0 && len(l.sessions) == 0 || l.host.Forwarding == nil {
		return
	}
	if f := l.host.Forwarding; f.Candidates != nil && l.draining == nil && l.hasSession(directClient) {
		for _, node := range f.Candidates() {
			n := l.linkTo(node)
			if n.link == nil && !n.dialing && !n.lacksSharedLinks() && n.sinceFailure() >= spareLinkBackoff {
				n.dial()
			}
		}
	}
	now := l.transport.Now()
	for node, n := range l.links {
		n.waiting = slices.DeleteFunc(n.waiting, func(k *uplink) bool { return k.closed })
		switch {
		case n.dialing || len(n.waiting) > 0 || n.link != nil && n.link.Channels() > 0:
			n.usedAt = now
		case now.Sub(n.usedAt) >= linkIdleTimeout:
			if delete(l.links, node); n.link != nil {
				n.link.Close()
			}
		}
	}
}
