package nodes

import (
	"bufio"
	"io"
	"net"
	"strings"
	"time"

	"github.com/larder-db/larder/internal/test/redistest"
)

// Reply is a decoded reply.
type Reply = redistest.Reply

// Conn is a RESP connection that never reconnects or retries, so that tests see every failure.
type Conn struct {
	conn net.Conn
	in   *bufio.Reader
}

// Dial connects to a server. If it fails, nothing has been sent.
func Dial(addr string, timeout time.Duration) (*Conn, error) {
	conn, err := net.DialTimeout("tcp", addr, timeout)
	if err != nil {
		return nil, err
	}
	return NewConn(conn), nil
}

// NewConn returns a Conn that uses an existing connection.
func NewConn(conn net.Conn) *Conn { return &Conn{conn: conn, in: bufio.NewReader(conn)} }

// LocalAddr returns the address by which the server knows the client.
func (c *Conn) LocalAddr() net.Addr { return c.conn.LocalAddr() }

// Close closes the connection.
func (c *Conn) Close() error { return c.conn.Close() }

// Do sends the commands as one pipeline and reads a reply for each. On an error it returns the replies that have arrived. The
// other commands may or may not have been executed, and the connection must not be reused.
func (c *Conn) Do(timeout time.Duration, commands ...[]string) ([]Reply, error) {
	if err := c.Send(timeout, commands...); err != nil {
		return nil, err
	}
	var replies []Reply
	for range commands {
		r, err := redistest.Read(c.in)
		if err != nil {
			return replies, err
		}
		replies = append(replies, r)
	}
	return replies, nil
}

// Send sends the commands as one pipeline, and leaves their replies to Receive.
func (c *Conn) Send(timeout time.Duration, commands ...[]string) error {
	if err := c.conn.SetDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	var out strings.Builder
	for _, args := range commands {
		out.WriteString(redistest.Encode(args...))
	}
	_, err := io.WriteString(c.conn, out.String())
	return err
}

// Receive reads a further reply, such as a published message, within the timeout of the last Do or Send.
func (c *Conn) Receive() (Reply, error) { return redistest.Read(c.in) }
