package demo

import (
	"context"
	"errors"
	"net"
	"strconv"
	"time"

	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/internal/replyio"
)

// replyTimeout exceeds the five seconds for which a node waits for a leader.
const replyTimeout = 6 * time.Second

// client is a plain Redis client. After an error, it connects to the next address, as it would behind a load balancer.
type client struct {
	addresses []string
	db        int

	next int
	conn net.Conn
}

// do sends a command, and returns its reply. After an error, the command may or may not have run.
func (c *client) do(ctx context.Context, args ...string) (reply redcon.RESP, err error) {
	if c.conn == nil {
		err = c.connect(ctx)
	}
	if err == nil {
		reply, err = c.exchange(ctx, args...)
	}
	if err != nil {
		c.close()
	}
	return reply, err
}

func (c *client) connect(ctx context.Context) (err error) {
	dialer := net.Dialer{Timeout: replyTimeout}
	address := c.addresses[c.next%len(c.addresses)]
	c.next++
	if c.conn, err = dialer.DialContext(ctx, "tcp", address); err == nil {
		_, err = c.exchange(ctx, "SELECT", strconv.Itoa(c.db))
	}
	return err
}

func (c *client) exchange(ctx context.Context, args ...string) (redcon.RESP, error) {
	conn := c.conn
	if err := conn.SetDeadline(time.Now().Add(replyTimeout)); err != nil {
		return redcon.RESP{}, err
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	_, err := conn.Write(replyio.AppendCommand(nil, args...))
	var input []byte
	for chunk := make([]byte, 4<<10); err == nil; {
		var n int
		n, err = conn.Read(chunk)
		input = append(input, chunk[:n]...)
		switch length, reply := redcon.ReadNextRESP(input); {
		case length > 0 && reply.Type == redcon.Error:
			return reply, errors.New(reply.String())
		case length > 0:
			return reply, nil
		}
	}
	return redcon.RESP{}, err
}

func (c *client) close() {
	if c.conn != nil {
		_ = c.conn.Close() // no request is pending
		c.conn = nil
	}
}
