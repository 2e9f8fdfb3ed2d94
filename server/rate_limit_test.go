package server

import (
	"strings"
	"testing"
)

// TestRejectedRateLimitRequestsAreNotLogged checks that a CACHE.LIMIT request that exceeds its limit adds no log entry, since it changes
// nothing. It also checks WRONGTYPE and refunds.
func TestRejectedRateLimitRequestsAreNotLogged(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	for _, want := range []string{"*5\r\n:2\r\n:1\r\n", "*5\r\n:1\r\n:0\r\n"} {
		if got := c.Do("CACHE.LIMIT", "k", want[5:6], "FIXED", "3", "1000000000000"); !strings.HasPrefix(got, want) {
			t.Fatalf("%q, want %q", got, want)
		}
	}
	entries := func() string {
		_, after, _ := strings.Cut(c.Do("INFO", "larder"), "raft_last_index:")
		index, _, _ := strings.Cut(after, "\r\n")
		return index
	}
	before := entries()
	for range 100 {
		if got := c.Do("CACHE.LIMIT", "k", "1", "FIXED", "3", "1000000000000"); !strings.HasPrefix(got, "*5\r\n:0\r\n:0\r\n") {
			t.Fatalf("%q", got)
		}
	}
	if after := entries(); before == "" || after != before {
		t.Errorf("the last log index went from %s to %s", before, after)
	}
	if got := c.Do("SET", "s", "v"); got != "+OK\r\n" {
		t.Error(got)
	}
	if got := c.Do("CACHE.LIMIT", "s", "1", "FIXED", "3", "1000"); !strings.HasPrefix(got, "-WRONGTYPE") {
		t.Error(got)
	}
	if got := c.Do("CACHE.LIMIT", "k", "-3", "FIXED", "3", "1000000000000"); !strings.HasPrefix(got, "*5\r\n:-3\r\n:3\r\n") {
		t.Error(got)
	}
}
