package integration

import (
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// import-mode is set on one node, and an importer writes through a follower whose leader may not know the mode yet. All replicas must stay
// identical, also across a failover. When the mode is turned off, the expired keys are removed.
func TestImportModeAppliesToAllNodes(t *testing.T) {
	long.Test(t, "waits for failovers")
	t.Parallel()
	c := nodes.Start(t, nodes.Options{Binary: larderProgram, Count: 3})
	checkReplicas := func() {
		t.Helper()
		if _, err := c.AwaitSameData(); err != nil {
			t.Fatal(c.WithLogs(err))
		}
	}
	awaitMode := func(mode string) {
		t.Helper()
		eventually(t, "all nodes have import-mode "+mode, func() bool {
			for _, n := range c.Nodes {
				if reply, err := n.TryCommand("CONFIG", "GET", "import-mode"); err != nil || len(reply.Elements) != 2 || reply.Elements[1].Text != mode {
					return false
				}
			}
			return true
		})
	}
	old := awaitLeadingNode(t, c, nil)
	var follower *nodes.Node
	for _, n := range c.Nodes {
		if n != old {
			follower = n
		}
	}
	source := dialNode(t, follower)
	setClusterConfig(t, follower, "import-mode", "yes")
	source.Must("CLIENT IMPORT-SOURCE ON", "+OK\r\n")
	source.Must("SET n 1 PX 1", "+OK\r\n")
	source.Must("SET gone 1 PX 1", "+OK\r\n")
	source.Must("RPUSH list a b c", ":3\r\n")
	source.Must("PEXPIREAT list 1", ":1\r\n")
	other := dialNode(t, old)
	eventually(t, "the key has expired for other clients", func() bool { return other.Do("GET", "n") == "$-1\r\n" })
	source.Must("INCR n", ":2\r\n")
	other.Must("SET gone 2 NX", "+OK\r\n")
	source.Must("MULTI", "+OK\r\n")
	source.Must("INCR gone", "+QUEUED\r\n")
	source.Must("LPOP list", "+QUEUED\r\n")
	source.Must("EXEC", "*2\r\n:3\r\n$1\r\na\r\n")
	awaitMode("yes")
	checkReplicas()

	old.Kill()
	next := awaitLeadingNode(t, c, old)
	source = dialNode(t, next)
	eventually(t, "the new leader accepts writes", func() bool { return source.Do("SET", "probe", "1") == "+OK\r\n" })
	source.Must("CLIENT IMPORT-SOURCE ON", "+OK\r\n")
	source.Must("INCR n", ":3\r\n")
	source.Must("LRANGE list 0 -1", "*2\r\n$1\r\nb\r\n$1\r\nc\r\n")
	if err := old.Start(); err != nil {
		t.Fatal(err)
	}
	awaitMode("yes")
	checkReplicas()
	source.Must("DBSIZE", ":4\r\n")

	setClusterConfig(t, old, "import-mode", "no")
	eventually(t, "the expired keys are removed", func() bool { return source.Do("DBSIZE") == ":2\r\n" })
	source.Must("GET n", "$-1\r\n")
	checkReplicas()
}
