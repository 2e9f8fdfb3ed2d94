package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// A client that wants no replies may close at once, whatever its writes wait for.
func TestSilentWritesOutliveTheirClient(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		rules     string
		writes    int
		forwarded bool
	}{
		"turns":      {writes: 20_000},
		"forwarded":  {writes: 20_000, forwarded: true},
		"rate limit": {writes: 130, rules: "max-commands-per-second=100"},
	} {
		t.Run(name, func(t *testing.T) {
			var leader, entry *testServer
			if c.forwarded {
				leader, entry = startPair(t)
			} else {
				leader = start(t, "io-threads 1")
				entry = leader
			}
			reader := leader.dial()
			reader.Must("ACL SETUSER reader on nopass ~* +@all", "+OK\r\n")
			reader.Must("AUTH reader x", "+OK\r\n")
			reader.Must("ACL SETUSER default "+c.rules, "+OK\r\n")
			writer := entry.dial()
			writer.Send(servertest.Line("CLIENT REPLY OFF") + strings.Repeat(servertest.Line("INCR n"), c.writes))
			if err := writer.Close(); err != nil {
				t.Fatal(err)
			}
			servertest.Eventually(t, "all writes have run", func() bool { return reader.Do("GET", "n") == servertest.Bulk(fmt.Sprint(c.writes)) })
		})
	}
}
