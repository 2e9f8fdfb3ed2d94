package server

import (
	"context"
	"net"
	"strings"
	"testing"

	"github.com/larder-db/larder/server/servertest"
)

// halfClosablePipe accepts a half-close, which the scripted leader need not see.
type halfClosablePipe struct{ net.Conn }

func (halfClosablePipe) CloseWrite() error { return nil }

// The blocked command times out while CLIENT UNBLOCK is on its way, so the leader leaves the next one, which a pause holds back.
func TestUnblockSparesTheNextCommand(t *testing.T) {
	t.Parallel()
	ts, l := startForwarding(t)
	ts.onLoop(func() {
		ts.host.Forwarding.Dial = func(ctx context.Context, node string) (net.Conn, error) {
			conn, err := l.dial(ctx, node)
			return halfClosablePipe{conn}, err
		}
	})
	c := ts.dial()
	c.Send(servertest.Pipeline("CLIENT ID\nBLPOP jobs 1\nINCR n"))
	id := strings.Trim(c.Reply(), ":\r\n")
	up := l.accept()
	up.gets("BLPOP jobs 1")
	up.gets("INCR n")
	ts.dial().Must("CLIENT UNBLOCK "+id, ":1\r\n")
	up.answers("*-1\r\n")
	up.answers("!4\r\nLEFT\r\n")
	c.Want("*-1\r\n")
	up = l.accept()
	up.gets("INCR n")
	up.answers(":1\r\n")
	c.Want(":1\r\n")
}
