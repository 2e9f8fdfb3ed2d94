package coordinator

import (
	"bufio"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/search/budget"
	"github.com/larder-db/larder/server/session"
)

// Nodes exchange requests and responses as gob streams, on connections of the cluster port. A connection carries one
// request at a time, and belongs to a query until that ends.

const (
	maxConnections = 4096 // of a node, in both directions
	maxIdleConns   = 32   // to one node
	// maxIdleTime is how long a connection stays in the pool. The other node keeps it for longer than any cursor lives.
	maxIdleTime      = time.Minute
	maxServeIdle     = MaxCursorAge + 2*MaxTimeout
	maxDialTime      = 2 * time.Second
	networkAllowance = time.Second // beyond a request's timeout, so that the shard's own error arrives first
)

// conn is a connection between a coordinator and another node.
type conn struct {
	net.Conn
	out       *bufio.Writer
	encoder   *gob.Encoder
	decoder   *gob.Decoder
	node      metadata.NodeID // that was dialed
	idleSince time.Time
}

func (c *conn) send(message any, deadline time.Time) error {
	if err := c.SetDeadline(deadline); err != nil {
		return err
	}
	if err := c.encoder.Encode(message); err != nil {
		return err
	}
	return c.out.Flush()
}

// roundTrip sends a request that has to be answered by deadline, and returns the response.
func (c *conn) roundTrip(req request, deadline time.Time) (*response, error) {
	req.Timeout = time.Until(deadline)
	if err := c.send(&req, deadline.Add(networkAllowance)); err != nil {
		return nil, err
	}
	r := &response{}
	return r, c.decoder.Decode(r)
}

// connections tracks the open connections of a node.
type connections struct {
	mu     lock.Leaf
	open   map[*conn]struct{}
	idle   map[metadata.NodeID][]*conn // the most recently used is last
	closed bool
}

// add registers a new connection. If it fails, it closes the connection.
func (p *connections) add(nc net.Conn, node metadata.NodeID) (*conn, error) {
	c := &conn{Conn: nc, out: bufio.NewWriter(nc), decoder: gob.NewDecoder(nc), node: node}
	c.encoder = gob.NewEncoder(c.out)
	p.mu.Lock()
	ok := !p.closed && len(p.open) < maxConnections
	if ok {
		if p.open == nil {
			p.open, p.idle = map[*conn]struct{}{}, map[metadata.NodeID][]*conn{}
		}
		p.open[c] = struct{}{}
	}
	p.mu.Unlock()
	if !ok {
		return nil, errors.Join(fmt.Errorf("the node is stopping, or has %d connections for searches", maxConnections), nc.Close())
	}
	return c, nil
}

func (p *connections) discard(conns ...*conn) {
	for _, c := range conns {
		p.mu.Lock()
		delete(p.open, c)
		p.mu.Unlock()
		_ = c.Close() // nothing is pending on it
	}
}

func (p *connections) count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.open)
}

// take returns an idle connection to a node, or nil.
func (p *connections) take(node metadata.NodeID) *conn {
	p.mu.Lock()
	defer p.mu.Unlock()
	idle := p.idle[node]
	if len(idle) == 0 {
		return nil
	}
	p.idle[node] = idle[:len(idle)-1]
	return idle[len(idle)-1]
}

// put returns a connection to the pool, and closes those that have been idle for too long.
func (p *connections) put(c *conn) {
	c.idleSince = time.Now()
	var surplus []*conn
	p.mu.Lock()
	p.idle[c.node] = append(p.idle[c.node], c)
	for node, idle := range p.idle {
		for len(idle) > maxIdleConns || len(idle) > 0 && c.idleSince.Sub(idle[0].idleSince) > maxIdleTime {
			surplus, idle = append(surplus, idle[0]), idle[1:]
		}
		if p.idle[node] = idle; len(idle) == 0 {
			delete(p.idle, node)
		}
	}
	p.mu.Unlock()
	p.discard(surplus...)
}

// dropIdle closes the idle connections to a node, after one of them has failed.
func (p *connections) dropIdle(node metadata.NodeID) {
	p.mu.Lock()
	idle := p.idle[node]
	delete(p.idle, node)
	p.mu.Unlock()
	p.discard(idle...)
}

func (p *connections) closeAll() {
	p.mu.Lock()
	p.closed = true
	var all []*conn
	for c := range p.open {
		all = append(all, c)
	}
	p.mu.Unlock()
	p.discard(all...)
}

func (s *Service) dial(v *metadata.View, node metadata.NodeID, deadline time.Time) (*conn, error) {
	endpoint := s.host.Node.Member.Endpoint
	if endpoint == nil || v.Address(node) == "" {
		return nil, errors.New("its address is unknown")
	}
	ctx, cancel := context.WithTimeout(s.ctx, min(time.Until(deadline), maxDialTime))
	defer cancel()
	nc, err := endpoint.DialNode(ctx, v.Address(node), string(node), peer.Service{Kind: peer.Search})
	if err != nil {
		return nil, err
	}
	return s.conns.add(nc, node)
}

// unreachable returns the error for a request that another node has not answered.
func unreachable(req *request, err error) error {
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("%w: the leader of shard %d has not answered", budget.ErrTimeout, req.Shard)
	}
	return retryError{replyError(fmt.Sprintf("CLUSTERDOWN the leader of shard %d cannot be reached, or runs a release without search: %v", req.Shard, err))}
}

// callNode is execute on another node. A write gets a new connection: if an idle one turned out to be dead, its outcome
// would be unknown.
func (s *Service) callNode(v *metadata.View, node metadata.NodeID, req *request, deadline time.Time) (r *response, rest pager, err error) {
	var c *conn
	if !req.Op.writes() {
		c = s.conns.take(node)
	}
	if c == nil {
		if c, err = s.dial(v, node, deadline); err != nil {
			return nil, nil, unreachable(req, err)
		}
	}
	if r, err = c.roundTrip(*req, deadline); err != nil {
		s.conns.discard(c)
		s.conns.dropIdle(node)
		if req.Op.writes() {
			return nil, nil, encodedError(session.IndeterminateReply)
		}
		return nil, nil, unreachable(req, err)
	}
	if r.More {
		return r, &remoteQuery{s, c, req.Shard, true}, nil
	}
	s.conns.put(c)
	return r, nil, responseError(r)
}

// remoteQuery is a pager on another node.
type remoteQuery struct {
	service *Service
	conn    *conn // nil after a failure
	shard   uint32
	more    bool
}

func (q *remoteQuery) next(deadline time.Time) (*response, error) {
	req := request{Op: opNextPage, Shard: q.shard}
	if q.conn == nil {
		return nil, unreachable(&req, net.ErrClosed)
	}
	r, err := q.conn.roundTrip(req, deadline)
	if err != nil {
		q.service.conns.discard(q.conn)
		q.conn = nil
		return nil, unreachable(&req, err)
	}
	q.more = r.More
	return r, responseError(r)
}

func (q *remoteQuery) close() {
	switch {
	case q.conn == nil:
	case q.more && q.conn.send(&request{Op: opEndQuery}, time.Now().Add(networkAllowance)) != nil:
		q.service.conns.discard(q.conn)
	default:
		q.service.conns.put(q.conn)
	}
}

func (s *Service) accept(ln net.Listener) {
	for {
		nc, err := ln.Accept()
		if err != nil {
			return
		}
		if c, err := s.conns.add(nc, ""); err == nil {
			s.running.Go(func() { s.serveConn(c) })
		}
	}
}

// errYielded answers the next read of a cursor whose part on this node has been closed.
var errYielded = retryError{replyError("TRYAGAIN the idle cursor was closed to free memory for another query")}

// receive waits for the next request of a connection. If idle is not nil, a query that needs its memory may close it
// meanwhile, which is reported as yielded.
func (s *Service) receive(c *conn, idle pager, req *request) (yielded bool, err error) {
	if idle != nil {
		parked := &budget.Idle{Close: idle.close}
		s.host.Node.QueryMemory.Park(parked)
		defer func() { yielded = !s.host.Node.QueryMemory.Resume(parked) }()
	}
	if err := c.SetDeadline(time.Now().Add(maxServeIdle)); err != nil {
		return false, err
	}
	return false, c.decoder.Decode(req)
}

// serveConn answers the requests of one connection.
func (s *Service) serveConn(c *conn) {
	var query, cursor pager // cursor is the query if that belongs to one
	endQuery := func() {
		if query != nil {
			query.close()
			query, cursor = nil, nil
		}
	}
	defer s.conns.discard(c)
	defer endQuery()
	for {
		var req request
		yielded, err := s.receive(c, cursor, &req)
		if yielded {
			query, cursor = nil, nil
		}
		if err != nil {
			return
		}
		deadline := time.Now().Add(min(req.Timeout, MaxTimeout))
		var r *response
		switch {
		case req.Op == opEndQuery:
			endQuery()
			continue
		case req.Op == opNextPage && yielded:
			err = errYielded
		case req.Op == opNextPage && query != nil:
			r, err = query.next(deadline)
		case req.Op == opQuery && req.Query == nil || query != nil:
			return // no coordinator sends this
		default:
			if r, query, err = s.execute(&req, deadline); req.Cursor {
				cursor = query
			}
		}
		if err != nil {
			r = errorResponse(err)
		}
		if c.send(r, time.Now().Add(max(time.Until(deadline), 0)+networkAllowance)) != nil {
			return
		}
		if !r.More {
			endQuery()
		}
	}
}
