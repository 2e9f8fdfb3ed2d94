package server

import (
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// TestWaitAOFMakesFollowersSync checks that with appendfsync no, WAITAOF makes all three nodes sync the client's writes
// before it returns.
func TestWaitAOFMakesFollowersSync(t *testing.T) {
	long.Test(t, "waits for a cluster of three nodes to form")
	t.Parallel()
	nodes := startThree(t, "cluster-enabled no", "appendfsync no")
	c := nodes[1].dial()
	for range 3 {
		c.Must("SET lock owner", "+OK\r\n")
		written := map[*testServer]int64{}
		c.Must("WAIT 2 0", ":2\r\n")
		for _, ts := range nodes {
			written[ts] = ts.host.Node.AOF.Stats().Written
		}
		c.Must("WAITAOF 1 2 0", "*2\r\n:1\r\n:2\r\n")
		for i, ts := range nodes {
			if st := ts.host.Node.AOF.Stats(); st.Written-st.Unsynced < written[ts] {
				t.Errorf("node %d has synced %d of %d bytes", i, st.Written-st.Unsynced, written[ts])
			}
		}
	}
	c.Must("GET lock", servertest.Bulk("owner"))
}
