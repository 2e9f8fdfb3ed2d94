package integration

import (
	"context"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// readLocalReplica runs a read on a node's own replica, which may be stale. It returns an error as text with a leading "-".
func readLocalReplica(t *testing.T, n *nodes.Server, args ...any) string {
	t.Helper()
	ctx := context.Background()
	conn := newClient(t, n).Conn()
	defer conn.Close()
	if err := conn.ConfigSet(ctx, "linearizable-replica-reads", "no").Err(); err != nil {
		return "-" + err.Error()
	}
	if err := conn.Do(ctx, "READONLY").Err(); err != nil {
		return "-" + err.Error()
	}
	v, err := conn.Do(ctx, args...).Result()
	if err != nil {
		return "-" + err.Error()
	}
	return flattenReply(v)
}

// Hash fields expire on followers as on the leader, and keep their deadlines across a failover and a restart.
func TestHashFieldsExpireOnAllNodes(t *testing.T) {
	long.Test(t, "waits for failovers")
	t.Parallel()
	members := startMembers(t, 3, failover)
	awaitDeadlines := func(when string, members []*nodes.Server, want string) {
		t.Helper()
		for _, n := range members {
			eventually(t, "a node has the expected deadlines "+when, func() bool {
				return readLocalReplica(t, n, "HPEXPIRETIME", "h", "FIELDS", 4, "stays", "soon", "next", "last") == want
			})
		}
	}
	write := func(args ...any) {
		t.Helper()
		eventually(t, "a write is accepted", func() bool { return replyText(t, members[0], args...)[0] != '-' })
	}
	write("HSET", "h", "stays", 1, "soon", 2, "next", 3, "last", 4)
	write("HPEXPIREAT", "h", "4102444800000", "FIELDS", 2, "next", "last")
	write("HPEXPIRE", "h", 100, "FIELDS", 1, "soon")
	awaitDeadlines("after the first field expired", members, "-1 -2 4102444800000 4102444800000")

	leader, others := awaitLeader(t, members)
	leader.Kill()
	members = others
	awaitDeadlines("after the leader was killed", others, "-1 -2 4102444800000 4102444800000")
	write("HPEXPIRE", "h", 100, "FIELDS", 1, "next")
	awaitDeadlines("after a field expired under the new leader", others, "-1 -2 -2 4102444800000")

	leader.Start()
	members = append(others, leader)
	awaitDeadlines("after the old leader restarted", members, "-1 -2 -2 4102444800000")
	write("HPEXPIRE", "h", 100, "FIELDS", 2, "last", "stays")
	awaitDeadlines("after all fields expired", members, "-2 -2 -2 -2")
	eventually(t, "the key is gone", func() bool { return replyText(t, members[0], "DBSIZE") == "0" })
}
