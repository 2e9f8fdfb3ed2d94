package peer

import (
	"context"
	"fmt"
	"net"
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
	endpoint   *Endpoint
	service    Service
	queue      chan *Conn
	lifetime   context.Context
	markClosed context.CancelFunc
}

var _ net.Listener = (*listener)(nil)

func newListener(e *Endpoint, s Service) *listener {
	size := backlog
	if s.Kind == Forward || s.Kind == Search {
		size = forwardBacklog
	}
	l := &listener{endpoint: e, service: s, queue: make(chan *Conn, size)}
	l.lifetime, l.markClosed = context.WithCancel(e.lifetime)
	return l
}

// Accept waits for the next connection, which is a *Conn.
func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.lifetime.Done():
		return nil, net.ErrClosed
	}
}

// Close unregisters the service and closes the queued connections. Connections that were already accepted stay open.
func (l *listener) Close() error {
	e := l.endpoint
	e.mu.Lock()
	if e.mu.services[l.service] == l {
		delete(e.mu.services, l.service)
	}
	e.mu.Unlock()
	l.markClosed()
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

// deliver queues a connection for Accept. It returns false if the queue is full or the service has no listener.
func (e *Endpoint) deliver(c *Conn) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	l := e.mu.services[c.service]
	if l == nil || len(l.queue) == cap(l.queue) {
		return false
	}
	l.queue <- c
	return true
}
