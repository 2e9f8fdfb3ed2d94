package peer

import (
	"net"
	"sync"
)

// Conn is a mutually authenticated connection to another node.
type Conn struct {
	net.Conn
	raw      net.Conn // the connection beneath TLS; the key in Endpoint.mu.conns
	endpoint *Endpoint
	node     string
	cluster  string
	version  uint16
	counted  bool // its bytes count toward Endpoint.Traffic
	once     sync.Once
}

// RemoteNode returns the ID of the node at the other end.
func (c *Conn) RemoteNode() string { return c.node }

// RemoteCluster returns the remote node's cluster ID, or "" if it has not joined a cluster yet.
func (c *Conn) RemoteCluster() string { return c.cluster }

// Version returns the highest protocol version that both ends support.
func (c *Conn) Version() uint16 { return c.version }

// Close closes the connection and unregisters it from the endpoint. Later calls do nothing.
func (c *Conn) Close() error {
	var err error
	c.once.Do(func() {
		c.endpoint.untrackConn(c.raw)
		err = c.Conn.Close()
	})
	return err
}
