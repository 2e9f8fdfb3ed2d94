package peer

import (
	"context"
	"crypto/tls"
	"crypto/x509"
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

// connect dials addr with each of the credentials that the peer may expect.
func (e *Endpoint) connect(ctx context.Context, addr, node string, s Service) (*Conn, error) {
	using := credentials{secret: e.opts.Secret, tls: e.opts.TLS != nil}
	c, err := e.dial(ctx, addr, node, s, using)
	if e.opts.TLSOptional && errors.Is(err, errNoTLS) {
		using.tls = false
		c, err = e.dial(ctx, addr, node, s, using)
	}
	if e.opts.PreviousSecret != "" && errors.Is(err, ErrSecret) {
		using.secret = e.opts.PreviousSecret
		c, err = e.dial(ctx, addr, node, s, using)
	}
	return c, err
}

// credentials is how one attempt to connect authenticates.
type credentials struct {
	secret string
	tls    bool
}

func (e *Endpoint) dial(ctx context.Context, addr, node string, s Service, using credentials) (*Conn, error) {
	deadline := e.opts.Clock().Add(e.opts.HandshakeTimeout)
	if d, ok := ctx.Deadline(); ok && d.Before(deadline) {
		deadline = d
	}
	raw, err := e.dialUntil(ctx, deadline, addr)
	if err != nil {
		return nil, err
	}
	if !e.trackConn(raw) {
		_ = raw.Close()
		return nil, ErrClosed
	}
	c, err := e.dialHandshake(ctx, raw, deadline, node, s, using)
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
func (e *Endpoint) dialHandshake(ctx context.Context, raw net.Conn, deadline time.Time, node string, s Service, using credentials) (*Conn, error) {
	self, err := e.localStatement()
	if err != nil {
		return nil, err
	}
	self.service, self.presence = s, e.localPresence()
	if err := raw.SetDeadline(deadline); err != nil {
		return nil, err
	}
	interrupted := context.AfterFunc(ctx, func() { _ = raw.SetDeadline(time.Unix(1, 0)) })
	c, binding, err := e.clientTLS(nonblock.Wrap(raw), using.tls)
	if err != nil {
		interrupted()
		return nil, err
	}
	t := transcript{secret: using.secret, binding: binding}
	peer, err := t.dial(c, e.opts.Random, self)
	if err == nil {
		err = verdictError(self, peer)
	}
	if err == nil {
		err = checkAcceptor(self, peer)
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
	if err := c.SetDeadline(time.Time{}); err != nil {
		return nil, err
	}
	if s.Kind == Snapshot {
		e.traffic.snapshots.Add(1)
	}
	return e.newConn(raw, c, self, peer, s), nil
}

// checkAcceptor applies the version and cluster checks to an acceptor that has accepted the connection, so that neither
// end relies on the other's checks.
func checkAcceptor(self, peer statement) error {
	switch {
	case peer.maxVersion < self.minVersion || peer.minVersion > self.maxVersion:
		peer.verdict = verdictOtherVersion
	case peer.cluster != "" && self.cluster != "" && peer.cluster != self.cluster:
		peer.verdict = verdictOtherCluster
	case (peer.cluster == "" || self.cluster == "") && self.service.Kind != Control:
		peer.verdict = verdictNotMember
	}
	return verdictError(self, peer)
}

func (e *Endpoint) newConn(raw, c net.Conn, self, peer statement, s Service) *Conn {
	wire := c
	if s.isReplication() {
		wire = countedConn{c, &e.traffic}
	}
	conn := &Conn{Conn: c, raw: raw, endpoint: e, node: peer.node, cluster: peer.cluster, presence: peer.presence,
		version: min(self.maxVersion, peer.maxVersion), reader: wire, writer: wire}
	_, hasTLS := c.(*tls.Conn)
	if s.isCompressible() && self.compression.allows(peer.compression, hasTLS) && peer.compression.allows(self.compression, hasTLS) {
		conn.reader, conn.writer = newFrameReader(wire), newFrameWriter(wire, &e.encoders)
	}
	return conn
}

var errNoTLS = errors.New("the peer closed the connection during the TLS handshake (check that tls-cluster is the same on both nodes)")

var errNoKeyingMaterial = errors.New("the TLS session offers no keying material: both nodes must use TLS 1.3")

// channelBinding exports keying material that only the two ends of the TLS session know.
func channelBinding(c *tls.Conn) ([]byte, error) {
	state := c.ConnectionState()
	b, err := state.ExportKeyingMaterial("EXPORTER-larder-peer", nil, 32)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNoKeyingMaterial, err)
	}
	return b, nil
}

// serverTLS runs the TLS handshake on an accepted connection, requiring a client certificate. It returns the TLS
// connection and its channel binding, or raw and nil if TLS is not configured.
func (e *Endpoint) serverTLS(raw net.Conn) (net.Conn, []byte, error) {
	if e.opts.TLS == nil {
		return raw, nil, nil
	}
	if e.opts.TLSOptional {
		var first [1]byte
		if _, err := io.ReadFull(raw, first[:]); err != nil {
			return nil, nil, err
		}
		if raw = (&peekedConn{raw, first[:]}); first[0] == greeting[0] { // a TLS handshake starts with 0x16
			return raw, nil, nil
		}
	}
	config := e.opts.TLS().Clone()
	config.MinVersion = tls.VersionTLS13
	config.ClientAuth = tls.RequireAndVerifyClientCert
	if config.ClientCAs == nil {
		config.ClientCAs = config.RootCAs
	}
	c := tls.Server(raw, config)
	if err := c.Handshake(); err != nil {
		return nil, nil, err
	}
	b, err := channelBinding(c)
	return c, b, err
}

// clientTLS is like serverTLS for a dialed connection. It checks the certificate's host name only if ServerName is set,
// because nodes change addresses. They are identified by the secret and by their certificate authority instead.
func (e *Endpoint) clientTLS(raw net.Conn, secure bool) (net.Conn, []byte, error) {
	if !secure {
		return raw, nil, nil
	}
	config := e.opts.TLS().Clone()
	config.MinVersion = tls.VersionTLS13
	if config.ServerName == "" {
		config.InsecureSkipVerify = true // VerifyConnection checks everything except the host name
		config.VerifyConnection = func(s tls.ConnectionState) error { return verifyChain(config, s.PeerCertificates) }
	}
	c := tls.Client(raw, config)
	if err := c.Handshake(); errors.Is(err, io.EOF) || isReset(err) {
		return nil, nil, fmt.Errorf("%w: %w", errNoTLS, err)
	} else if err != nil {
		return nil, nil, err
	}
	b, err := channelBinding(c)
	return c, b, err
}

// verifyChain verifies a server's certificate chain against config.RootCAs, ignoring the host name.
func verifyChain(config *tls.Config, chain []*x509.Certificate) error {
	if len(chain) == 0 {
		return errors.New("the peer presented no certificate")
	}
	o := x509.VerifyOptions{Roots: config.RootCAs, Intermediates: x509.NewCertPool(),
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}
	if config.Time != nil {
		o.CurrentTime = config.Time()
	}
	for _, c := range chain[1:] {
		o.Intermediates.AddCert(c)
	}
	_, err := chain[0].Verify(o)
	return err
}

// peekedConn is a connection whose first bytes have been read already.
type peekedConn struct {
	net.Conn
	peeked []byte
}

func (c *peekedConn) Read(b []byte) (int, error) {
	if len(c.peeked) == 0 {
		return c.Conn.Read(b)
	}
	n := copy(b, c.peeked)
	c.peeked = c.peeked[n:]
	return n, nil
}
