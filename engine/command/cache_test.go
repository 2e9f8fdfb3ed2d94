package command

import (
	"fmt"
	"strings"
	"testing"
)

// TestCache compares replies with the documented ones.
func TestCache(t *testing.T) { testDocumentedAt(t, "cache.txt", 1_800_000_000_000) }

// TestLocks: a lock is a string with a token, which stays the same as long as nobody else could have had the lock in between.
func TestLocks(t *testing.T) {
	o := alone(t, 2)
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
		t.Errorf("renewed: token %d, and %d before", again, first)
	}
	if taken := lock(":2000\r\n$2\r\nme\r\n", "you", "1000"); taken != 0 {
		t.Errorf("the lock is taken: token %d", taken)
	}
	if asked := lock(":2000\r\n$2\r\nme\r\n", "me", "0"); asked != first {
		t.Errorf("asked: token %d, want %d", asked, first)
	}
	last := first
	for i, free := range [][]string{{"DEL", "l"}, {"FLUSHALL"}, {"DELIFEQ", "l", "me"}, {"EXPIRE", "l", "0"}, {"SET", "l", "me"}, {"PEXPIRE", "l", "1"}} {
		o.Ours(free...)
		o.clock += 2
		if next := lock("me\r\n", "me", "1000"); next <= last {
			t.Errorf("%d: after %v: token %d, and %d before", i, free, next, last)
		} else {
			last = next
		}
	}
	if got := o.Ours("CACHE.LOCK", "l", "me", "-1"); got != "-ERR invalid expire time in 'cache.lock' command\r\n" {
		t.Error(got)
	}
	if got := o.Ours("CACHE.LOCK", "l", "me", "1", "WAIT", "x"); got != "-ERR value is not an integer or out of range\r\n" {
		t.Error(got)
	}
	o.Ours("RPUSH", "list", "a")
	if got := o.Ours("CACHE.LOCK", "list", "me", "1"); !strings.HasPrefix(got, "-WRONGTYPE") {
		t.Error(got)
	}
}

// epochOfTest is some moment after tokens began, in Unix milliseconds.
const epochOfTest = 1_800_000_000_000
