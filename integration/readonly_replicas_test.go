package integration

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/servertest"
)

// After READONLY with stale reads, a cluster replica serves read-only transactions and keyless reads, and accepts shard channel subscribers. Without
// READONLY, it rejects or redirects reads.
func TestReadOnlyOnClusterReplica(t *testing.T) {
	t.Parallel()
	c := startSharded(t, nodes.Options{Count: 3, Directives: []string{"--linearizable-replica-reads", "no"}}, 1)
	leader := awaitLeadingNode(t, c.Cluster, nil)
	at := slices.IndexFunc(c.Nodes, func(n *nodes.Node) bool { return n != leader })
	master, replica := dialNode(t, leader), dialNode(t, c.Nodes[at])
	for i := range 100 {
		master.Must(fmt.Sprint("SET key:", i, " v"), "+OK\r\n")
	}
	master.Must("HSET h f v", ":1\r\n")
	master.Must("SET last v", "+OK\r\n")

	for _, command := range []string{"DBSIZE", "SCAN 0", "KEYS *", "RANDOMKEY"} {
		if got := replica.Do(strings.Fields(command)...); !strings.HasPrefix(got, "-CLUSTERDOWN this node is a replica") {
			t.Errorf("%s without READONLY returned %q, want CLUSTERDOWN", command, got)
		}
	}
	replica.Must("FLUSHALL", "-READONLY You can't write against a read only replica.\r\n")

	replica.Must("READONLY", "+OK\r\n")
	eventually(t, "the replica has caught up", func() bool { return replica.Do("GET", "last") == servertest.Bulk("v") })
	replica.Must("DBSIZE", ":102\r\n")
	found := map[string]bool{}
	for cursor := "0"; ; {
		list := servertest.Elements(replica.Do("SCAN", cursor, "COUNT", "7"))
		for _, key := range list[1:] {
			found[key] = true
		}
		if cursor = list[0]; cursor == "0" {
			break
		}
	}
	if len(found) != 102 {
		t.Errorf("SCAN found %d keys, want 102", len(found))
	}
	if got := len(servertest.Elements(replica.Do("KEYS", "key:*"))); got != 100 {
		t.Errorf("KEYS found %d keys, want 100", got)
	}
	if got := replica.Do("RANDOMKEY"); !strings.HasPrefix(got, "$") || strings.HasPrefix(got, "$-1") {
		t.Errorf("RANDOMKEY returned %q, want a key", got)
	}
	replica.Must("FLUSHALL", "-READONLY You can't write against a read only replica.\r\n")

	replica.Must("MULTI", "+OK\r\n")
	replica.Must("PTTL last", "+QUEUED\r\n")
	replica.Must("GET last", "+QUEUED\r\n")
	replica.Must("PING", "+QUEUED\r\n")
	replica.Must("HGETALL {last}none", "+QUEUED\r\n")
	replica.Must("INCR last", movedTo(t, dialNode(t, c.Nodes[at]), "last"))
	replica.Must("EXEC", "-EXECABORT Transaction discarded because of previous errors.\r\n")
	replica.Must("MULTI", "+OK\r\n")
	replica.Must("PTTL last", "+QUEUED\r\n")
	replica.Must("LLEN last", "+QUEUED\r\n")
	replica.Must("PING", "+QUEUED\r\n")
	replica.Must("GET last", "+QUEUED\r\n")
	replica.Must("EXEC", "*4\r\n:-1\r\n-WRONGTYPE Operation against a key holding the wrong kind of value\r\n+PONG\r\n$1\r\nv\r\n")

	start := time.Now()
	replica.Do("SSUBSCRIBE", "orders")
	late := time.Since(start) >= time.Second // a late confirmation may precede the registration on the master
	eventually(t, "the replica's subscriber receives a message", func() bool {
		master.Must("SPUBLISH orders 1", ":0\r\n")
		if !late {
			return true
		}
		_ = replica.SetReadDeadline(time.Now().Add(50 * time.Millisecond)) // Reply sets a new deadline
		_, err := replica.In.Peek(1)
		return err == nil
	})
	if got := strings.Join(servertest.Elements(replica.Reply()), " "); got != "smessage orders 1" {
		t.Errorf("the replica's subscriber received %q, want smessage orders 1", got)
	}

	for _, n := range c.Nodes { // the client may read from any node
		other := dialNode(t, n)
		other.Must("READONLY", "+OK\r\n")
		eventually(t, "every replica has the key", func() bool { return other.Do("GET", "last") == servertest.Bulk("v") })
	}
	client, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{leader.Addr()}, SendToReplicas: func(rueidis.Completed) bool { return true }})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx := context.Background()
	read := func() string {
		got, err := client.DoCache(ctx, client.B().Get().Key("last").Cache(), time.Hour).ToString()
		if err != nil {
			t.Fatal("a cached read from a replica: ", err)
		}
		return got
	}
	if got := read(); got != "v" {
		t.Errorf("a cached read from a replica returned %q, want v", got)
	}
	master.Must("SET last w", "+OK\r\n")
	eventually(t, "the replica invalidates the cached value", func() bool { return read() == "w" })
}

// movedTo returns the MOVED error of a node that does not lead the key's slot.
func movedTo(t testing.TB, c *servertest.Client, key string) string {
	t.Helper()
	got := c.Do("SET", key, "v")
	if !strings.HasPrefix(got, "-MOVED ") {
		t.Fatalf("SET on a replica returned %q, want MOVED", got)
	}
	return got
}
