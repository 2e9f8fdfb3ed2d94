package peer

import (
	"fmt"
	"net"

	"github.com/larder-db/larder/internal/lock"
)

// Service identifies the purpose of a connection: a kind and, for Raft and Snapshot, a Raft group.
type Service struct {
	Kind  byte
	Group uint32
}

// The kinds of services.
const (
	Raft     byte = 'r' // Raft messages of one group
	Streams  byte = 'e' // the streams of all groups between followers and their leaders
	Snapshot byte = 's' // snapshot transfers of one group
	Forward  byte = 'f' // one session of the node itself, or of its console
	Link     byte = 'l' // many forwarded client sessions
	Search   byte = 'q' // search requests to the leaders of shards
	Control  byte = 'c' // cluster management requests; the only kind open to non-members
)

// FirstLink is the Link of the dialer's first event loop. Those of its other loops have group 0.
var FirstLink = Service{Kind: Link, Group: 1}

func (s Service) String() string {
	switch s.Kind {
	case Raft:
		return fmt.Sprintf("raft of group %d", s.Group)
	case Streams:
		return "replication"
	case Snapshot:
		return fmt.Sprintf("snapshots of group %d", s.Group)
	case Forward:
		return "forwarding"
	case Link:
		return "shared links"
	case Search:
		return "search"
	case Control:
		return "control"
	default:
		return fmt.Sprintf("service %d of group %d", s.Kind, s.Group)
	}
}

// Limits on the connections that wait for Accept; further ones are closed. Forwarded sessions and searches can
// arrive by the hundreds.
const (
	backlog        = 64
	forwardBacklog = 1024
)

// listener is a net.Listener for the authenticated connections of one service.
type listener struct {
	endpoint *Endpoint
	service  Service
	queue    chan *Conn

	mu struct {
		lock.Leaf
		closed bool
	}
	closed chan struct{}
}

var _ net.Listener = (*listener)(nil)

func newListener(e *Endpoint, s Service) *listener {
	size := backlog
	if s.Kind == Forward || s.Kind == Search {
		size = forwardBacklog
	}
	return &listener{endpoint: e, service: s, queue: make(chan *Conn, size), closed: make(chan struct{})}
}

// Accept waits for the next connection, which is a *Conn.
func (l *listener) Accept() (net.Conn, error) {
	select {
	case <-l.closed:
		return nil, net.ErrClosed
	default:
	}
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close unregisters the service and closes the queued connections. Connections that were already accepted stay open.
func (l *listener) Close() error {
	l.endpoint.removeListener(l)
	l.mu.Lock()
	before := l.mu.closed
	l.mu.closed = true
	l.mu.Unlock()
	if before {
		return nil
	}
	close(l.closed)
	for { // deliver no longer adds to the queue
		select {
		case c := <-l.queue:
			_ = c.Close()
		default:
			return nil
		}
	}
}

// Addr returns the endpoint's address.
func (l *listener) Addr() net.Addr { return l.endpoint.Addr() }

// deliver queues a connection for Accept. It returns false if the queue is full or the listener is closed.
func (l *listener) deliver(c *Conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.closed {
		return false
	}
	select {
	case l.queue <- c:
		return true
	default:
		return false
	}
}
