package uplink

import (
	"net"

	"github.com/larder-db/larder/raftfsm/peer"
)

// peerConn is a connection between nodes that exposes its underlying connection. The transport needs that to half-close
// it, and to detect the peer's half-close before all data is read.
type peerConn struct{ *peer.Conn }

// IsFromFirstLoop reports whether the connection is the link of its dialer's first event loop.
func (c peerConn) IsFromFirstLoop() bool { return c.Service() == peer.FirstLink }

// NetConn returns the underlying connection.
func (c peerConn) NetConn() net.Conn { return c.Conn.Conn }

// wrapPeerConn wraps a *peer.Conn in a peerConn, and returns other connections unchanged.
func wrapPeerConn(conn net.Conn) net.Conn {
	if p, ok := conn.(*peer.Conn); ok {
		return peerConn{p}
	}
	return conn
}

// Listener lets the transport half-close the connections that it accepts from other nodes.
type Listener struct{ net.Listener }

// Accept implements net.Listener.
func (l Listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return wrapPeerConn(conn), nil
}
