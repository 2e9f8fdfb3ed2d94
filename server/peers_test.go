package server

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/server/commands"
	"github.com/larder-db/larder/server/servertest"
)

// TestRulesOfPeers: every command and category that a peer's ACL rules can name is accepted.
func TestRulesOfPeers(t *testing.T) {
	t.Parallel()
	for _, peer := range []redistest.Peer{redistest.Redis8, redistest.Valkey} {
		t.Run(peer.Name, func(t *testing.T) {
			theirs, ours := peer.Start(t).Dial(), start(t).dial()
			var rules []string
			for _, category := range redistest.Elements(theirs.Do("ACL", "CAT")) {
				rules = append(rules, "+@"+category, "-@"+category)
			}
			for _, name := range redistest.Elements(theirs.Do("COMMAND", "LIST")) {
				rules = append(rules, "+"+name, "-"+name)
				if theirs.Do("ACL", "SETUSER", "ada", "reset", "+"+name+"|first") == "+OK\r\n" {
					rules = append(rules, "+"+name+"|first")
				}
			}
			for some := range slices.Chunk(rules, 100) {
				if got := ours.Do(append([]string{"ACL", "SETUSER", "ada", "reset"}, some...)...); got != "+OK\r\n" {
					t.Error(got)
				}
			}
		})
	}
}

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

func TestInfoFieldsOfRedis74(t *testing.T) {
	t.Parallel()
	ts := start(t, "client-query-buffer-limit 1mb")
	c, subscriber, greedy := ts.dial(), ts.dial(), ts.dial()
	subscriber.Do("SUBSCRIBE", "news")
	c.Must("WATCH a b", "+OK\r\n")
	_, _ = greedy.Write([]byte(redistest.Encode("SET", "k", strings.Repeat("x", 3<<20)))) // the server closes the connection meanwhile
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

func TestSlowLogEntryLimits(t *testing.T) {
	t.Parallel()
	c := start(t, "slowlog-log-slower-than 0", "slowlog-entry-max-argc 3", "slowlog-entry-max-string-len 4").dial()
	c.Must("MSET abcdef 1 b 2", "+OK\r\n")
	want := []string{"MSET", "abcd... (2 more bytes)", "... (3 more arguments)"}
	if got := redistest.Elements(c.Do("SLOWLOG", "GET", "1")); len(got) < 3 || !slices.Equal(got[:3], want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAdminTrustLoopback(t *testing.T) {
	t.Parallel()
	anonymous := []string{"Larder-Console", "", "Sec-Fetch-Site", ""}
	_, b := startWithConsole(t, "requirepass secret")
	b.wants(http.StatusUnauthorized, "admin-trust-loopback yes", "GET", "/v1/status", "", anonymous...)
	_, b = startWithConsole(t, "requirepass secret", "admin-trust-loopback yes")
	b.wants(http.StatusOK, "", "GET", "/v1/document", "", anonymous...)
	b.wants(http.StatusForbidden, "browsers", "GET", "/v1/status", "", "Larder-Console", "")
	_, b = startWithConsole(t, "admin-token t", "admin-trust-loopback yes")
	b.wants(http.StatusUnauthorized, "admin-token", "GET", "/v1/status", "", anonymous...)
}
