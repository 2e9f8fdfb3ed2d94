package integration

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// dialNode connects a client that returns raw replies.
func dialNode(t testing.TB, n *nodes.Node) *servertest.Client {
	t.Helper()
	conn, err := net.DialTimeout("tcp", n.Addr(), waitTimeout)
	if err != nil {
		t.Fatal(err)
	}
	return servertest.NewClient(t, conn)
}

// subscribeOnAllNodes returns one client per node that is subscribed to the channel news and the pattern n?.
func subscribeOnAllNodes(t testing.TB, c *nodes.Cluster) (list []*servertest.Client) {
	t.Helper()
	for _, n := range c.Nodes {
		l := dialNode(t, n)
		l.Do("SUBSCRIBE", "news")
		l.Do("PSUBSCRIBE", "n?")
		list = append(list, l)
	}
	for i, n := range c.Nodes {
		p := dialNode(t, n)
		for _, l := range list {
			eventually(t, "messages are delivered between all nodes", func() bool { // the links between nodes may not be up yet
				p.Do("PUBLISH", "n0", "early")
				_ = l.SetReadDeadline(time.Now().Add(50 * time.Millisecond))
				_, err := l.In.Peek(1)
				return err == nil
			})
		}
		last := fmt.Sprint("last from ", i)
		p.Do("PUBLISH", "n0", last)
		for _, l := range list {
			for got := ""; got != last; {
				got = servertest.Elements(l.Reply())[3]
			}
		}
	}
	return list
}

// Messages published on any of three nodes reach the subscribers of all nodes, also after a failover. A client misses no message after its
// subscription has been confirmed.
func TestPubSubReachesAllNodes(t *testing.T) {
	long.Test(t, "waits for failovers")
	t.Parallel()
	c := nodes.Start(t, nodes.Options{Binary: larderProgram, Count: 3})
	list := subscribeOnAllNodes(t, c)
	for round := range 2 {
		var want []string
		for i, n := range c.Nodes {
			p := dialNode(t, n)
			text := fmt.Sprint("from", i)
			p.Must("PUBLISH news "+text, ":3\r\n")
			p.Must("PUBSUB NUMSUB news", "*2\r\n"+servertest.Bulk("news")+":3\r\n")
			p.Must("PUBSUB NUMPAT", ":1\r\n")
			p.Send(servertest.Pipeline("SET k " + text + "\nPUBLISH n1 " + text + "\nGET k"))
			p.Want("+OK\r\n")
			p.Want(":3\r\n")
			p.Want(servertest.Bulk(text))
			p.Must("EVAL return{redis.call('SET','s',1),redis.call('PUBLISH','news',ARGV[1])} 0 script"+text, "*2\r\n+OK\r\n:3\r\n")
			p.Send(servertest.Pipeline("MULTI\nPUBLISH news multi\nGET k\nEXEC"))
			for range 3 {
				p.Reply()
			}
			p.Want("*2\r\n:3\r\n" + servertest.Bulk(text))
			want = append(want, "message news "+text, "pmessage n? n1 "+text, "message news script"+text, "message news multi")
		}
		for i, l := range list {
			for _, w := range want {
				if got := strings.Join(servertest.Elements(l.Reply()), " "); got != w {
					t.Fatalf("round %d, node %d: received %q, want %q", round, i, got, w)
				}
			}
		}
		fresh := dialNode(t, c.Nodes[round])
		fresh.Do("SUBSCRIBE", fmt.Sprint("fresh", round))
		eventually(t, "the new subscriber is counted", func() bool { return dialNode(t, c.Nodes[2]).Do("PUBLISH", fmt.Sprint("fresh", round), "x") == ":1\r\n" })
		if got := servertest.Elements(fresh.Reply()); got[2] != "x" {
			t.Errorf("received %q, want the message x", got)
		}
	}

	old := awaitLeadingNode(t, c, nil)
	old.Kill()
	next := awaitLeadingNode(t, c, old)
	p := dialNode(t, next)
	eventually(t, "the others are subscribed to the next leader", func() bool { return p.Do("PUBLISH", "news", "after") == ":2\r\n" })
	for i, l := range list {
		if c.Nodes[i] == old {
			continue
		}
		if got, want := strings.Join(servertest.Elements(l.Reply()), " "), "message news after"; got != want {
			t.Errorf("node %d received %q, want %q", i, got, want)
		}
	}
}

// In cluster mode, a message reaches the subscribers of all nodes, but PUBLISH counts only the local ones. A shard channel belongs to its
// slot's leader, and subscribers are unsubscribed when the leader changes.
func TestPubSubInClusterMode(t *testing.T) {
	t.Parallel()
	c := startSharded(t, nodes.Options{Count: 3}, 1)
	list := subscribeOnAllNodes(t, c.Cluster)
	for i, n := range c.Nodes {
		dialNode(t, n).Must(fmt.Sprint("PUBLISH news from", i), ":1\r\n")
		for at, l := range list {
			if got := servertest.Elements(l.Reply()); got[2] != fmt.Sprint("from", i) {
				t.Fatalf("node %d received %q, want the message from node %d", at, got, i)
			}
		}
	}

	var at *nodes.Node
	eventually(t, "a node accepts SPUBLISH", func() bool {
		for _, at = range c.Nodes {
			if dialNode(t, at).Do("SPUBLISH", "orders", "0") == ":0\r\n" {
				return true
			}
		}
		return false
	})
	l := dialNode(t, at)
	l.Do("SSUBSCRIBE", "orders")
	dialNode(t, at).Must("SPUBLISH orders 1", ":1\r\n")
	if got := servertest.Elements(l.Reply()); got[0] != "smessage" || got[2] != "1" {
		t.Errorf("received %q, want the smessage 1", got)
	}
	next := c.Nodes[0]
	if next == at {
		next = c.Nodes[1]
	}
	eventually(t, "another node leads the channel's slot", func() bool {
		if reply, err := next.TryCommand("SPUBLISH", "orders", "2"); err == nil && reply.Text == "0" {
			return true
		}
		_, _ = next.TryCommand("CLUSTER", "FAILOVER") // may fail until the node has caught up
		return false
	})
	if err := l.SetReadDeadline(time.Now().Add(waitTimeout)); err != nil {
		t.Fatal(err)
	}
	if got := servertest.Elements(l.Reply()); got[0] != "smessage" || got[2] != "2" {
		t.Errorf("received %q on the former leader, want the smessage 2", got)
	}
}
