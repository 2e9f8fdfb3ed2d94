package server

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/node"
)

// TestOversizedCommandsAreRejectedBeforeTheLog checks that a command or transaction that exceeds the maximum entry size gets a definite
// error, while smaller ones succeed even if together they exceed it.
func TestOversizedCommandsAreRejectedBeforeTheLog(t *testing.T) {
	before := node.MaxEntry
	t.Cleanup(func() { node.MaxEntry = before })
	node.MaxEntry = 64 << 10
	ts := start(t)
	c := ts.dial()
	half, oversized := strings.Repeat("h", 40<<10), strings.Repeat("w", 64<<10)
	c.Send(strings.Repeat(servertest.Encode("SET", "k", half), 20))
	for range 20 {
		c.Want("+OK\r\n")
	}
	if got := c.Do("SET", "k", oversized); got != "-ERR the command is too large for the log\r\n" {
		t.Errorf("%.100q", got)
	}
	c.Must("SET k v", "+OK\r\n") // the node is still the leader
	c.Must("MULTI", "+OK\r\n")
	if got := c.Do("SET", "k", half); got != "+QUEUED\r\n" {
		t.Errorf("%.100q", got)
	}
	if got := c.Do("SET", "l", half); !strings.HasPrefix(got, "-ERR the transaction is too large") {
		t.Errorf("%.100q", got)
	}
	if got := c.Do("EXEC"); !strings.HasPrefix(got, "-EXECABORT") {
		t.Errorf("%.100q", got)
	}
	c.Must("GET k", "$1\r\nv\r\n")
	for range 3 { // transactions with watched keys go through the lane, which also batches them
		c.Send(servertest.Encode("WATCH", "w") + servertest.Encode("MULTI") + servertest.Encode("SET", "k", half) + servertest.Encode("EXEC"))
		c.Want("+OK\r\n")
		c.Want("+OK\r\n")
		c.Want("+QUEUED\r\n")
		c.Want("*1\r\n+OK\r\n")
	}
}
