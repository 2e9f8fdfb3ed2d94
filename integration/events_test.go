package integration

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// setClusterConfig sets a cluster-wide directive. It retries, because the change needs a leader.
func setClusterConfig(t testing.TB, n *nodes.Node, name, value string) {
	t.Helper()
	c := dialNode(t, n)
	eventually(t, name+" is set", func() bool { return c.Do("CONFIG", "SET", name, value) == "+OK\r\n" })
}

// An application enables keyspace events once on one node, as Spring Session does at startup. The setting must reach every node, and
// survive a failover and a restart.
func TestKeyspaceEventsSurviveFailover(t *testing.T) {
	long.Test(t, "waits for failovers")
	t.Parallel()
	c := nodes.Start(t, nodes.Options{Binary: larderProgram, Count: 3, Failover: true})
	old := awaitLeadingNode(t, c, nil)
	var follower *nodes.Node
	for _, n := range c.Nodes {
		if n != old {
			follower = n
		}
	}
	setClusterConfig(t, follower, "notify-keyspace-events", "Egx")
	awaitConfig := func(value string) {
		t.Helper()
		eventually(t, "all nodes have "+value, func() bool {
			for _, n := range c.Nodes {
				if reply, err := n.TryCommand("CONFIG", "GET", "notify-keyspace-events"); err != nil || len(reply.Elements) != 2 || reply.Elements[1].Text != value {
					return false
				}
			}
			return true
		})
	}
	awaitConfig("gxE")
	l := dialNode(t, follower)
	l.Do("PSUBSCRIBE", "__keyevent@*__:*")
	awaitEvent := func(via *nodes.Node, key string) {
		t.Helper()
		ctx, stop := context.WithCancel(t.Context())
		var writing sync.WaitGroup
		writing.Go(func() {
			for ctx.Err() == nil { // events may be lost during a leader change
				_, _ = via.TryCommand("SET", key, "1")
				_, _ = via.TryCommand("DEL", key)
				time.Sleep(10 * time.Millisecond)
			}
		})
		defer writing.Wait()
		defer stop()
		for {
			got := servertest.Elements(l.Reply())
			if got[3] == key && got[2] == "__keyevent@0__:del" {
				return
			}
			if got[3] == key {
				t.Errorf("got the event %q, want del", got)
			}
		}
	}
	awaitEvent(old, "one")

	old.Kill()
	next := awaitLeadingNode(t, c, old)
	w := dialNode(t, next)
	eventually(t, "the new leader's messages are delivered", func() bool {
		w.Do("SET", "probe", "1")
		w.Do("DEL", "probe")
		return strings.HasPrefix(w.Do("PUBLISH", "__keyevent@0__:x", "probe"), ":1")
	})
	awaitEvent(next, "two")
	if err := old.Start(); err != nil {
		t.Fatal(err)
	}
	awaitConfig("gxE")
	setClusterConfig(t, old, "notify-keyspace-events", "KA")
	awaitConfig("AK")
}
