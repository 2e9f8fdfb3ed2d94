package rediscli

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/replyio"
	"github.com/larder-db/larder/server/resp"
)

// conn is a connection to a server.
type conn struct {
	net.Conn
	scanner resp.ReplyScanner
	ends    []int  // end offsets in buffer of the complete replies
	buffer  []byte // starts at the next reply

	idleTimeout atomic.Int64 // a time.Duration
}

func (o *options) address() string {
	if o.socket != "" {
		return o.socket
	}
	return net.JoinHostPort(o.host, o.port)
}

func (o *options) dial(address string) (*conn, error) {
	network := "tcp"
	if o.socket != "" && address == o.socket {
		network = "unix"
	}
	raw, err := (&net.Dialer{Timeout: o.timeout}).Dial(network, address)
	if err != nil || !o.secure {
		return &conn{Conn: raw}, err
	}
	settings, err := o.tlsConfig(address)
	if err != nil {
		return nil, errors.Join(err, raw.Close())
	}
	secure := tls.Client(raw, settings)
	if err := secure.Handshake(); err != nil {
		return nil, errors.Join(fmt.Errorf("TLS: %w", err), raw.Close())
	}
	return &conn{Conn: secure}, nil
}

// setIdleTimeout makes receive fail once no data has arrived for d, unless that is 0. Any goroutine may call it.
func (c *conn) setIdleTimeout(d time.Duration) {
	c.idleTimeout.Store(int64(d))
	c.renewDeadline()
}

func (c *conn) renewDeadline() {
	if d := c.idleTimeout.Load(); d > 0 {
		_ = c.SetReadDeadline(time.Now().Add(time.Duration(d))) // the next read reports a closed connection
	}
}

// send sends a command.
func (c *conn) send(words []string) error {
	_, err := c.Write(replyio.AppendCommand(nil, words...))
	return err
}

// receive returns the next reply, which is valid until the next call.
func (c *conn) receive() ([]byte, error) {
	for len(c.ends) == 0 {
		begun := len(c.buffer)
		if cap(c.buffer)-begun < 4<<10 {
			c.buffer = append(make([]byte, 0, 2*cap(c.buffer)+16<<10), c.buffer...)
		}
		c.renewDeadline()
		n, err := c.Read(c.buffer[begun:cap(c.buffer)])
		c.buffer = c.buffer[:begun+n]
		if c.ends, err = c.scanReplies(begun, err); err != nil {
			return nil, err
		}
	}
	reply := c.buffer[:c.ends[0]]
	c.buffer = c.buffer[c.ends[0]:]
	for i := range c.ends[1:] {
		c.ends[i] = c.ends[i+1] - len(reply)
	}
	c.ends = c.ends[:len(c.ends)-1]
	return reply, nil
}

// scanReplies returns the end offsets of the replies that the bytes from buffer[begun] on complete. err is the error of
// the read, and is returned only if there are none.
func (c *conn) scanReplies(begun int, err error) ([]int, error) {
	ends, fault := c.scanner.Feed(c.buffer[begun:], c.ends)
	for i := range ends {
		ends[i] += begun
	}
	if fault != nil {
		return nil, errors.New("the server does not speak the Redis protocol; does this port require TLS?")
	}
	if len(ends) > 0 {
		return ends, nil // the next read returns err again
	}
	return ends, err
}

// call sends a command and returns its reply.
func (c *conn) call(words ...string) (reply []byte, err error) {
	if err = c.send(words); err == nil {
		reply, err = c.receive()
	}
	return reply, err
}

// errorOf returns the text of an error reply, or "" for any other reply.
func errorOf(reply []byte) string {
	if len(reply) == 0 || reply[0] != '-' {
		return ""
	}
	return strings.TrimRight(string(reply[1:]), "\r\n")
}

// parseRedirect returns the address in a MOVED or ASK error, or "" for any other error.
func parseRedirect(fault string) (address string, asking bool) {
	words := strings.Fields(fault)
	if len(words) != 3 || words[0] != "MOVED" && words[0] != "ASK" {
		return "", false
	}
	return words[2], words[0] == "ASK"
}
