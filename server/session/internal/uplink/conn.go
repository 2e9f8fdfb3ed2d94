package uplink

import (
	"net"

	"github.com/larder-db/larder/raftfsm/peer"
)

// peerConn is a connection between nodes that tells the transport which event loop has dialed it.
type peerConn struct{ *peer.Conn }

// IsFromFirstLoop reports whether the connection is the link of its dialer's first event loop.
func (c peerConn) IsFromFirstLoop() bool { return c.Service() == peer.FirstLink }

// wrapPeerConn wraps a *peer.Conn in a peerConn, and returns other connections unchanged.
func wrapPeerConn(conn net.Conn) net.Conn {
	if p, ok := conn.(*peer.Conn); ok {
		return peerConn{p}
	}
	return conn
}

// Listener wraps the connections that the transport accepts from other nodes.
type Listener struct{ net.Listener }

// Accept implements net.Listener.
func (l Listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return wrapPeerConn(conn), nil
}
