package peer

import (
	"io"
	"net"
	"sync"
	"syscall"
)

// Conn is a mutually authenticated connection to another node.
type Conn struct {
	net.Conn          // beneath TLS and compression: for deadlines, addresses and closing, but not for data
	raw      net.Conn // the key in Endpoint.mu.conns
	endpoint *Endpoint
	service  Service
	node     string
	presence string
	reader   io.Reader
	writer   io.Writer // a *frameWriter if the connection is compressed
	// writing is held during Write. Unlike the mutex of a tls.Conn, it lets simulated time pass while a second writer waits.
	writing chan struct{}
	once    sync.Once
}

// Read reads from the connection.
func (c *Conn) Read(b []byte) (n int, err error) { return c.reader.Read(b) }

// Write writes to the connection. After an error, the connection can only be closed.
func (c *Conn) Write(b []byte) (n int, err error) {
	c.writing <- struct{}{}
	defer func() { <-c.writing }()
	return c.writer.Write(b)
}

// NetConn returns the underlying connection, with which the owner can half-close c, and detect the peer's half-close before all data
// is read.
func (c *Conn) NetConn() net.Conn { return c.Conn }

// Service returns the purpose of the connection.
func (c *Conn) Service() Service { return c.service }

// RemoteNode returns the ID of the node at the other end.
func (c *Conn) RemoteNode() string { return c.node }

// Unacknowledged returns the number of written bytes that have not reached the other machine yet, or 0 if it is unknown.
func (c *Conn) Unacknowledged() (n int) {
	switch raw := c.raw.(type) {
	case interface{ Unacknowledged() int }:
		return raw.Unacknowledged()
	case syscall.Conn:
		if socket, err := raw.SyscallConn(); err == nil {
			_ = socket.Control(func(fd uintptr) { n = unacknowledged(fd) }) // it fails once the connection is closed
		}
	}
	return n
}

// Close closes the connection and unregisters it from the endpoint. Later calls do nothing.
func (c *Conn) Close() error {
	var err error
	c.once.Do(func() {
		c.endpoint.untrackConn(c.raw)
		if w, ok := c.writer.(*frameWriter); ok {
			c.endpoint.encoders.forget(w)
		}
		err = c.Conn.Close()
	})
	return err
}

// RemotePresence returns the Options.Presence of the dialer of an accepted connection, or "".
func (c *Conn) RemotePresence() string { return c.presence }
