package server

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/commands"
)

// TestAnnouncedVersion checks that INFO and HELLO report the version in announce-redis-version, and that the built-in JSON, Bloom and
// search modules are listed.
func TestAnnouncedVersion(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	for _, version := range []string{commands.RedisVersion, "8.0.1"} {
		if version != commands.RedisVersion {
			c.Must("CONFIG SET announce-redis-version "+version, "+OK\r\n")
		}
		if info, hello := infoFields(c.Do("INFO"))["redis_version"], redistest.Elements(c.Do("HELLO"))[3]; info != version || hello != version {
			t.Errorf("INFO has %s and HELLO %s, want %s", info, hello, version)
		}
	}
	if got := c.Do("CONFIG", "SET", "announce-redis-version", "8"); got[0] != '-' {
		t.Errorf("a version that clients cannot parse: %q", got)
	}
	for _, ask := range []string{"MODULE LIST", "INFO modules", "HELLO"} {
		if got := c.Do(strings.Fields(ask)...); !strings.Contains(got, "ReJSON") || !strings.Contains(got, "bf") || !strings.Contains(got, "search") {
			t.Errorf("%s: %q, want ReJSON, bf and search", ask, got)
		}
	}
}

// TestInfoFieldsOfRedis74 checks that INFO reports the fields that Redis 7.4 added for subscribers, watched keys and query buffer
// disconnections.
func TestInfoFieldsOfRedis74(t *testing.T) {
	t.Parallel()
	ts := start(t, "client-query-buffer-limit 1mb")
	c, subscriber, greedy := ts.dial(), ts.dial(), ts.dial()
	subscriber.Do("SUBSCRIBE", "news")
	c.Must("WATCH a b", "+OK\r\n")
	_, _ = greedy.Write([]byte(redistest.Encode("SET", "k", strings.Repeat("x", 3<<20)))) // the server closes the connection during the write
	greedy.WantEnd()
	servertest.Eventually(t, "the disconnection is counted", func() bool {
		return infoFields(c.Do("INFO"))["client_query_buffer_limit_disconnections"] == "1"
	})
	fields := infoFields(c.Do("INFO"))
	for name, want := range map[string]string{"pubsub_clients": "1", "watching_clients": "1", "total_watched_keys": "2", "evicted_scripts": "0"} {
		if fields[name] != want {
			t.Errorf("%s is %q, want %s", name, fields[name], want)
		}
	}
}
