package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/larder-db/larder/internal/sys/nonblock"
)

// Dial connects to a service of the peer at addr, "host:port", and returns a *Conn. It fails if ctx ends or
// Options.HandshakeTimeout passes before the handshake is complete.
func (e *Endpoint) Dial(ctx context.Context, addr string, s Service) (net.Conn, error) {
	return e.DialNode(ctx, addr, "", s)
}

// DialNode is like Dial, but fails with ErrOtherNode if node is not empty and the peer has a different ID.
func (e *Endpoint) DialNode(ctx context.Context, addr, node string, s Service) (net.Conn, error) {
	var c *Conn
	var err error
	if host, port, isName := splitName(addr); isName && e.resolver != nil {
		c, err = e.dialName(ctx, host, port, node, s)
	} else {
		c, err = e.connect(ctx, addr, node, s)
	}
	if err != nil {
		return nil, fmt.Errorf("connect to peer %s: %w", addr, err)
	}
	return c, nil
}

// connect dials addr with each of the secrets that the peer may expect.
func (e *Endpoint) connect(ctx context.Context, addr, node string, s Service) (*Conn, error) {
	c, err := e.dial(ctx, addr, node, s, e.opts.Secret)
	if e.opts.PreviousSecret != "" && errors.Is(err, ErrSecret) {
		return e.dial(ctx, addr, node, s, e.opts.PreviousSecret)
	}
	return c, err
}

func (e *Endpoint) dial(ctx context.Context, addr, node string, s Service, secret string) (*Conn, error) {
	deadline := e.opts.Clock().Add(e.opts.HandshakeTimeout)
	raw, err := e.dialUntil(ctx, deadline, addr)
	if err != nil {
		return nil, err
	}
	if !e.trackConn(raw) {
		_ = raw.Close()
		return nil, ErrClosed
	}
	c, err := e.dialHandshake(ctx, raw, deadline, node, s, secret)
	if err != nil {
		e.untrackConn(raw)
		_ = raw.Close()
		switch {
		case e.isClosed():
			return nil, ErrClosed
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		}
		return nil, err
	}
	return c, nil
}

// dialHandshake runs the dialer's side of the TLS and peer handshakes on raw, and checks the peer's identity.
func (e *Endpoint) dialHandshake(ctx context.Context, raw net.Conn, deadline time.Time, node string, s Service, secret string) (*Conn, error) {
	self, err := e.localStatement()
	if err != nil {
		return nil, err
	}
	self.service, self.presence = s, e.localPresence(node)
	if err := raw.SetDeadline(deadline); err != nil {
		return nil, err
	}
	interrupted := context.AfterFunc(ctx, func() { _ = raw.SetDeadline(time.Unix(1, 0)) })
	c, err := e.dialChannel(nonblock.Wrap(raw))
	if err != nil {
		interrupted()
		return nil, err
	}
	t := transcript{secret: secret, binding: c.binding}
	peer, err := t.dial(c.stream, self)
	if isAlert(err) {
		err = fmt.Errorf("%w: %w", errAuthority, err)
	}
	if err == nil {
		peer.verdict = cmp.Or(peer.verdict, checkCompatibility(self, peer, s))
		err = verdictError(self, peer)
	}
	if err == nil && node != "" && peer.node != node {
		err = fmt.Errorf("%w: got %q, want %q", ErrOtherNode, peer.node, node)
	}
	if !interrupted() && err == nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		return nil, err
	}
	if err := raw.SetDeadline(time.Time{}); err != nil {
		return nil, err
	}
	if s.Kind == Snapshot {
		e.traffic.snapshots.Add(1)
	}
	return e.newConn(raw, c, self, peer, s), nil
}

func (e *Endpoint) newConn(raw net.Conn, c channel, self, peer statement, s Service) *Conn {
	var wire io.ReadWriter = c.stream
	if s.isReplication() {
		wire = countedConn{wire, &e.traffic}
	}
	conn := &Conn{Conn: c.socket, raw: raw, endpoint: e, service: s, node: peer.node, presence: peer.presence,
		reader: wire, writer: wire, writing: make(chan struct{}, 1)}
	if s.isCompressible() && self.compression.allows(peer.compression) && peer.compression.allows(self.compression) {
		conn.reader, conn.writer = newFrameReader(wire), newFrameWriter(wire, &e.encoders)
	}
	return conn
}
