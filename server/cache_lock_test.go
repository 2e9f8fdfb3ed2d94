package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// TestLocksAreServedInOrder checks that clients waiting in CACHE.LOCK acquire the lock in order of arrival and with increasing tokens,
// however it is released.
func TestLocksAreServedInOrder(t *testing.T) {
	t.Parallel()
	ts := start(t)
	holder := ts.dial()
	last, name := int64(0), "me"
	read := func(reply string) (token int64) {
		t.Helper()
		if _, err := fmt.Sscanf(reply, "*3\r\n:%d\r\n", &token); err != nil {
			t.Fatalf("%q", reply)
		}
		return token
	}
	last = read(holder.Do("CACHE.LOCK", "l", name, "3600000"))
	waiting := map[string]*servertest.Client{}
	for i := range 6 {
		c := ts.dial()
		waiting[fmt.Sprint("c", i)] = c
		c.Send(servertest.Pipeline(fmt.Sprintf("CACHE.LOCK l c%d 3600000 WAIT 3600000", i)))
		ts.waitsFor("keys", i+1)
	}
	if token := read(holder.Do("CACHE.LOCK", "l", name, "3600000", "WAIT", "3600000")); token != last {
		t.Errorf("the holder got the token %d on renewal, want %d", token, last)
	}
	for i, free := range []string{"DEL l", "DELIFEQ l c0", "EVAL return(redis.call('DEL',KEYS[1])) 1 l", "FLUSHALL", "PEXPIRE l 1", "SET l other PX 1"} {
		ts.dial().Do(strings.Fields(free)...)
		c := waiting[fmt.Sprint("c", i)]
		reply := c.Reply()
		if token := read(reply); token <= last || !strings.HasSuffix(reply, fmt.Sprintf("c%d\r\n", i)) {
			t.Errorf("after %s: %q, the last token was %d", free, reply, last)
		} else {
			last = token
		}
	}
	if reply := holder.Do("CACHE.LOCK", "l", name, "3600000", "WAIT", "20"); read(reply) != 0 || !strings.HasSuffix(reply, "c5\r\n") {
		t.Errorf("%q", reply)
	}
	if reply := holder.Do("CACHE.LOCK", "l", name, "3600000", "WAIT", "0"); read(reply) != 0 {
		t.Errorf("%q", reply)
	}
	holder.Must("RPUSH list a", ":1\r\n")
	if reply := holder.Do("CACHE.LOCK", "list", name, "3600000", "WAIT", "20"); !strings.HasPrefix(reply, "-WRONGTYPE") {
		t.Errorf("%q", reply)
	}
}

// TestHolderRenewsColdLockWithoutWaiting checks that CACHE.LOCK with WAIT by the current holder returns its token at once, even if the
// lock is only on disk.
func TestHolderRenewsColdLockWithoutWaiting(t *testing.T) {
	t.Parallel()
	ts := start(t, "enable-debug-command yes")
	c := ts.dial()
	first := c.Do("CACHE.LOCK", "l", "me", "336000000")
	c.Must("DEBUG RELOAD", "+OK\r\n")
	if again := c.Do("CACHE.LOCK", "l", "me", "336000000", "WAIT", "336000000"); again[:strings.LastIndex(again, ":")] != first[:strings.LastIndex(first, ":")] {
		t.Errorf("%q, and then %q", first, again)
	}
}
