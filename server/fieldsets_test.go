package server

import (
	"fmt"
	"strings"
	"testing"
)

// TestFieldsets checks that HIMPORT PREPARE defines a per-connection list of fields from which HIMPORT SET creates hashes, on the leader
// and through a follower, and that such lists are limited to 1 MB.
func TestFieldsets(t *testing.T) {
	leader, follower := startPair(t)
	for name, s := range map[string]*testServer{"leader": leader, "follower": follower} {
		t.Run(name, func(t *testing.T) {
			c := s.dial()
			c.Must("HIMPORT SET k u a b", "-ERR no such fieldset on this connection: name its fields with HIMPORT PREPARE first\r\n")
			c.Must("HIMPORT PREPARE u name email name", "-ERR a fieldset cannot contain duplicate fields\r\n")
			c.Must("HIMPORT PREPARE u name email", "+OK\r\n")
			c.Must("SET k v EX 100", "+OK\r\n")
			c.Must("HIMPORT SET k u alice a@x", "+OK\r\n")
			c.Must("HGETALL k", "*4\r\n$4\r\nname\r\n$5\r\nalice\r\n$5\r\nemail\r\n$3\r\na@x\r\n")
			c.Must("TTL k", ":-1\r\n")
			c.Must("HIMPORT SET k u alice", "-ERR the number of values does not match the fieldset's fields\r\n")
			c.Must("MULTI", "+OK\r\n")
			c.Must("HIMPORT SET k u bob b@x", "+QUEUED\r\n")
			c.Must("HGET k name", "+QUEUED\r\n")
			c.Must("EXEC", "*2\r\n+OK\r\n$3\r\nbob\r\n")
			s.dial().Must("HIMPORT SET k u a b", "-ERR no such fieldset on this connection: name its fields with HIMPORT PREPARE first\r\n")
			c.Must("HIMPORT PREPARE v name", "+OK\r\n")
			c.Must("HIMPORT DISCARD u", ":1\r\n")
			c.Must("HIMPORT DISCARD u", ":0\r\n")
			c.Must("HIMPORT DISCARDALL", ":1\r\n")
			for i := range 10 {
				c.Must(fmt.Sprint("HIMPORT PREPARE ", i, " ", strings.Repeat("x", 100_000)), "+OK\r\n")
			}
			c.Must("HIMPORT PREPARE 10 "+strings.Repeat("x", 100_000), "-ERR the fieldsets of this connection would take more than 1 MB: see HIMPORT DISCARD\r\n")
			c.Must("RESET", "+RESET\r\n")
			c.Must("HIMPORT DISCARDALL", ":0\r\n")
		})
	}
}
