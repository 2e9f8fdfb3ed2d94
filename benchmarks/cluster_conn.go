package main

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"time"
)

// requestTimeout is how long a cluster client waits for a reply before it tries another node.
const requestTimeout = time.Second

// failoverConn is a client connection that moves to the next address after a failure.
type failoverConn struct {
	ctx     context.Context
	addrs   []string
	current int // index into addrs
	conn    net.Conn
	in      *bufio.Reader
	reply   []byte
}

// do sends commands and returns the given number of replies, which are valid until the next call. An error reply is returned as an
// error, but keeps the connection open.
func (c *failoverConn) do(commands []byte, replies int) ([]byte, error) {
	if err := c.exchange(commands, replies); err != nil {
		c.switchTo((c.current + 1) % len(c.addrs))
		return nil, err
	}
	if c.reply[0] == '-' {
		return nil, fmt.Errorf("unexpected reply %.80q", c.reply)
	}
	return c.reply, nil
}

func (c *failoverConn) exchange(commands []byte, replies int) error {
	if err := c.ctx.Err(); err != nil {
		return err
	}
	if c.conn == nil {
		conn, err := net.DialTimeout("tcp", c.addrs[c.current], requestTimeout)
		if err != nil {
			return err
		}
		c.conn, c.in = conn, bufio.NewReader(conn)
	}
	if err := c.conn.SetDeadline(time.Now().Add(requestTimeout + time.Second*time.Duration(replies-1))); err != nil {
		return err
	}
	if _, err := c.conn.Write(commands); err != nil {
		return err
	}
	c.reply = c.reply[:0]
	for range replies {
		var err error
		if c.reply, err = readReply(c.in, c.reply); err != nil {
			return err
		}
	}
	return nil
}

// switchTo closes the connection and selects the address for the next call.
func (c *failoverConn) switchTo(at int) {
	c.close()
	c.current = at
}

func (c *failoverConn) close() {
	if c.conn != nil {
		_ = c.conn.Close() // no writes are pending
		c.conn = nil
	}
}
