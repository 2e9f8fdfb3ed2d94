package nodes

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/internal/test/redistest"
)

// Reply is a RESP2 reply, or a map, push or null of RESP3.
type Reply struct {
	Kind     byte   // '+', '-', ':', '$', '*', '%', '>' or '_'
	Text     string // of '+', '-', ':' and '$'
	Nil      bool
	Elements []Reply // of '*' and '>'; of '%', the keys and values in turn
}

// IsError reports whether the reply is an error.
func (r Reply) IsError() bool { return r.Kind == '-' }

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
		r, err := readReply(c.in, 0)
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
func (c *Conn) Receive() (Reply, error) { return readReply(c.in, 0) }

// Limits on the length of a string or array, and on the nesting of arrays.
const (
	maxReplyLength = 64 << 20
	maxReplyDepth  = 8
)

var errMalformedReply = errors.New("malformed reply")

func readReply(in *bufio.Reader, depth int) (Reply, error) {
	line, err := in.ReadString('\n')
	if err != nil {
		return Reply{}, err
	}
	if len(line) < 3 || line[len(line)-2] != '\r' || depth > maxReplyDepth {
		return Reply{}, fmt.Errorf("%w: %q", errMalformedReply, line)
	}
	r := Reply{Kind: line[0], Text: line[1 : len(line)-2]}
	switch r.Kind {
	case '+', '-', ':':
		return r, nil
	case '_':
		return Reply{Kind: '_', Nil: true}, nil
	case '$', '*', '%', '>':
	default:
		return Reply{}, fmt.Errorf("%w: %q", errMalformedReply, line)
	}
	n, err := strconv.Atoi(r.Text)
	if err != nil || n < -1 || n > maxReplyLength {
		return Reply{}, fmt.Errorf("%w: %q", errMalformedReply, line)
	}
	r.Text, r.Nil = "", n < 0
	if r.Nil {
		return r, nil
	}
	if r.Kind == '$' {
		text := make([]byte, n+2)
		if _, err := io.ReadFull(in, text); err != nil {
			return Reply{}, err
		}
		r.Text = string(text[:n])
		return r, nil
	}
	if r.Kind == '%' {
		n *= 2
	}
	for range n {
		e, err := readReply(in, depth+1)
		if err != nil {
			return Reply{}, err
		}
		r.Elements = append(r.Elements, e)
	}
	return r, nil
}
