package uplink

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/internal/link"
	"github.com/larder-db/larder/server/internal/forwarding/mux"
)

// Each loop has one shared link to each node to which it forwards, and one to each node that may become the leader. A
// failover therefore costs no handshake, however many clients there are.

const (
	linkDialTimeout = 3 * time.Second
	// After a failed dial, uplinks fail at once for a delay that doubles from minLinkBackoff to maxLinkBackoff.
	minLinkBackoff = 5 * time.Millisecond
	maxLinkBackoff = 200 * time.Millisecond
	// spareLinkBackoff is the delay before a link that no uplink waits for is dialed again.
	spareLinkBackoff = 2 * time.Second
	// linkIdleTimeout is how long a link that is neither used nor to a candidate stays open.
	linkIdleTimeout = time.Minute
)

// Group owns the goroutines of the pools of one process. It is safe for concurrent use.
type Group struct {
	log        *slog.Logger
	ctx        context.Context
	stop       context.CancelFunc
	goroutines sync.WaitGroup
}

// NewGroup returns a group without goroutines.
func NewGroup(log *slog.Logger) *Group {
	g := &Group{log: log}
	g.ctx, g.stop = context.WithCancel(context.Background())
	return g
}

// Context returns a context that ends with the group.
func (g *Group) Context() context.Context { return g.ctx }

// Close cancels the dials, and waits for them. It may be called whether or not the event loops still run.
func (g *Group) Close() {
	g.stop()
	g.goroutines.Wait()
}

// DialFunc connects to a node.
type DialFunc func(ctx context.Context, node string) (net.Conn, error)

// Route is the way to a node.
type Route struct {
	Group    *Group
	DialLink DialFunc
}

// Loop is the event loop of a Pool. *transport.Loop implements it.
type Loop interface {
	Now() time.Time
	Post(func()) bool
	StartLink(conn net.Conn, closed func(error)) *mux.Link
}

// Pool has the shared links of one event loop.
type Pool struct {
	loop      Loop
	routeTo   func(node string) Route
	links     map[string]*nodeLink // by node
	replyEnds []int                // scratch space for resp.ReplyScanner
}

// NewPool returns a pool without links. routeTo is called on the loop.
func NewPool(loop Loop, routeTo func(node string) Route) *Pool {
	return &Pool{loop: loop, routeTo: routeTo, links: map[string]*nodeLink{}}
}

// Open starts connecting to a new session on node.
func (p *Pool) Open(node string, user User) *Uplink {
	k, n := &Uplink{pool: p, node: node, user: user}, p.linkTo(node)
	n.waiting = append(n.waiting, k)
	if len(n.waiting) == 1 {
		p.loop.Post(n.serveWaiting)
	}
	return k
}

func (p *Pool) linkTo(node string) *nodeLink {
	n := p.links[node]
	if n == nil {
		n = &nodeLink{pool: p, node: node}
		p.links[node] = n
	}
	n.usedAt = p.loop.Now()
	return n
}

// IsEmpty reports whether the pool has no link, not even a closed one.
func (p *Pool) IsEmpty() bool { return len(p.links) == 0 }

// Maintain opens links to the given nodes in advance, and closes the idle links to others. It must be called periodically.
func (p *Pool) Maintain(candidates []string) {
	for _, node := range candidates {
		n := p.linkTo(node)
		if n.link == nil && !n.dialing && n.sinceFailure() >= spareLinkBackoff {
			n.dial(p.routeTo(node))
		}
	}
	now := p.loop.Now()
	for node, n := range p.links {
		n.waiting = slices.DeleteFunc(n.waiting, func(k *Uplink) bool { return k.closed })
		switch {
		case n.dialing || len(n.waiting) > 0 || n.link != nil && n.link.Channels() > 0:
			n.usedAt = now
		case now.Sub(n.usedAt) >= linkIdleTimeout:
			delete(p.links, node)
			if n.link != nil {
				n.link.Close()
			}
		}
	}
}

// nodeLink is a loop's shared link to one node, which may be this node.
type nodeLink struct {
	pool *Pool
	node string
	link *mux.Link // nil unless it is open

	waiting  []*Uplink // if there are any, serveWaiting is posted or a dial is in flight
	dialing  bool      // never set while link is
	failures int       // consecutive dials that failed
	failedAt time.Time // of the last of them
	err      error     // of the last of them
	usedAt   time.Time
}

func (n *nodeLink) sinceFailure() time.Duration { return n.pool.loop.Now().Sub(n.failedAt) }

// serveWaiting connects or fails the waiting uplinks, or dials the link for them.
func (n *nodeLink) serveWaiting() {
	if n.dialing || len(n.waiting) == 0 {
		return
	}
	backoff := min(minLinkBackoff<<min(n.failures, 8), maxLinkBackoff)
	if n.link == nil && (n.err == nil || n.sinceFailure() >= backoff) {
		n.dial(n.pool.routeTo(n.node))
		return
	}
	list := n.waiting
	n.waiting = nil
	for _, k := range list {
		switch {
		case k.closed:
		case n.link != nil:
			k.openChannel(n.link)
		default:
			k.lose(n.err)
		}
	}
}

// dial starts opening the link in the background.
func (n *nodeLink) dial(r Route) {
	invariants.Check(n.link == nil && !n.dialing, "uplink: a second link is dialed")
	n.dialing = true
	r.Group.goroutines.Go(func() {
		ctx, cancel := context.WithTimeout(r.Group.ctx, linkDialTimeout)
		defer cancel()
		conn, err := r.DialLink(ctx, n.node)
		if !n.pool.loop.Post(func() { n.afterDial(r.Group.log, conn, err) }) && err == nil {
			_ = conn.Close() // never used
		}
	})
}

func (n *nodeLink) afterDial(log *slog.Logger, conn net.Conn, err error) {
	n.dialing = false
	if err == nil {
		n.link = n.pool.loop.StartLink(wrapPeerConn(conn), func(err error) { n.afterClose(log, err) })
		if n.link == nil {
			err = link.ErrClosed
		}
	}
	if n.err = err; err == nil {
		n.failures = 0
	} else {
		n.failures, n.failedAt = n.failures+1, n.pool.loop.Now()
	}
	n.serveWaiting()
}

func (n *nodeLink) afterClose(log *slog.Logger, err error) {
	if errors.Is(err, link.ErrUnresponsive) || errors.Is(err, mux.ErrProtocol) {
		log.Warn("closing the link for forwarded clients", "node", n.node, "clients", n.link.Channels(), "error", err)
	}
	n.link = nil
}
