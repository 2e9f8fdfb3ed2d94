package command

import (
	"fmt"
	"strings"
	"testing"
)

// TestCache compares replies with the documented ones.
func TestCache(t *testing.T) { testDocumentedAt(t, "cache.txt", 1_800_000_000_000) }

// A lock is a string with a token. The token stays the same as long as no other owner can have held the lock in between.
func TestLocks(t *testing.T) {
	o := newStandaloneOracle(t, 2)
	o.clock = epochOfTest
	lock := func(want string, args ...string) (token int64) {
		t.Helper()
		got := o.Ours(append([]string{"CACHE.LOCK", "l"}, args...)...)
		if _, err := fmt.Sscanf(got, "*3\r\n:%d\r\n", &token); err != nil || !strings.HasSuffix(got, want) {
			t.Fatalf("CACHE.LOCK l %v: %q, want ...%q", args, got, want)
		}
		return token
	}
	first := lock(":1000\r\n$2\r\nme\r\n", "me", "1000")
	o.clock += 10
	if again := lock(":2000\r\n$2\r\nme\r\n", "me", "2000"); first == 0 || again != first {
		t.Errorf("a renewal returned token %d, want the original nonzero token %d", again, first)
	}
	if taken := lock(":2000\r\n$2\r\nme\r\n", "you", "1000"); taken != 0 {
		t.Errorf("another owner got token %d, want 0", taken)
	}
	if queried := lock(":2000\r\n$2\r\nme\r\n", "me", "0"); queried != first {
		t.Errorf("a query returned token %d, want %d", queried, first)
	}
	last := first
	for i, free := range [][]string{{"DEL", "l"}, {"FLUSHALL"}, {"DELIFEQ", "l", "me"}, {"EXPIRE", "l", "0"}, {"SET", "l", "me"}, {"PEXPIRE", "l", "1"}} {
		o.Ours(free...)
		o.clock += 2
		if next := lock("me\r\n", "me", "1000"); next <= last {
			t.Errorf("%d: after %v: got token %d, want more than %d", i, free, next, last)
		} else {
			last = next
		}
	}
	if got := o.Ours("CACHE.LOCK", "l", "me", "-1"); got != "-ERR invalid expire time in 'cache.lock' command\r\n" {
		t.Errorf("a negative TTL: got %q, want an invalid expire time error", got)
	}
	if got := o.Ours("CACHE.LOCK", "l", "me", "1", "WAIT", "x"); got != "-ERR value is not an integer or out of range\r\n" {
		t.Errorf("an invalid WAIT: got %q, want an integer error", got)
	}
	o.Ours("RPUSH", "list", "a")
	if got := o.Ours("CACHE.LOCK", "list", "me", "1"); !strings.HasPrefix(got, "-WRONGTYPE") {
		t.Errorf("a lock on a list: got %q, want WRONGTYPE", got)
	}
}

// epochOfTest is a Unix time in milliseconds that is later than the epoch of tokens.
const epochOfTest = 1_800_000_000_000
