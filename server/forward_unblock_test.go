package server

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// The blocked command times out while CLIENT UNBLOCK is on its way, so the leader leaves the next one, which a pause holds back.
func TestUnblockSparesTheNextCommand(t *testing.T) {
	t.Parallel()
	ts, l := startForwarding(t)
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
