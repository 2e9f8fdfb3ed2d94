package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// TestBlessedKeysAreNotEvicted checks that keys protected by BLESS survive eviction. If only protected keys remain, writes are refused
// until some protection is cleared.
func TestBlessedKeysAreNotEvicted(t *testing.T) {
	long.Costly(t, "fills the memory several times")
	t.Parallel()
	ts := start(t, policy("allkeys-lru")...)
	c := ts.dial()
	const kept = 500
	fill(c, "kept", 0, kept)
	for i := range kept {
		c.Must(fmt.Sprintf("BLESS SET kept:%d NO-EVICT", i), ":1\r\n")
	}
	ts.age(1)
	fill(c, "cold", 0, 20_000)
	if got := countPresent(c, "kept", 0, kept); got != kept || infoOf(c, "evicted_keys") == 0 {
		t.Errorf("%d of %d blessed keys are left, %d keys were evicted", got, kept, infoOf(c, "evicted_keys"))
	}
	c.Must("FLUSHALL", "+OK\r\n")
	text, full := strings.Repeat("v", 8*fillValue), false // each key takes two round trips
	for i := 0; i < 40_000 && !full; i++ {
		key := fmt.Sprint("all:", i)
		if full = c.Do("SET", key, text) == oom; !full {
			full = c.Do("BLESS", "SET", key, "NO-EVICT") == oom
		}
	}
	if !full {
		t.Fatal("writes are accepted, though nothing can be evicted")
	}
	for i := range 1000 {
		c.Do("BLESS", "CLEAR", fmt.Sprint("all:", i), "NO-EVICT")
	}
	servertest.Eventually(t, "unprotected keys are evicted to make room", func() bool { return c.Do("SET", "new", text) == "+OK\r\n" })
}
