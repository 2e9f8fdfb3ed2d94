package integration

import (
	"context"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// ownView is what a node has of a key itself, which may be behind; an error is an answer too.
func ownView(t *testing.T, n *server, args ...any) string {
	t.Helper()
	ctx := context.Background()
	conn := clientOf(t, n).Conn()
	defer conn.Close()
	if err := conn.Do(ctx, "READONLY").Err(); err != nil {
		return "-" + err.Error()
	}
	v, err := conn.Do(ctx, args...).Result()
	if err != nil {
		return "-" + err.Error()
	}
	return flat(v)
}

// TestFieldsEndOnAllNodes: fields of hashes end on followers as at the leader, and go on with their deadlines after the leader was killed
// and after a start.
func TestFieldsEndOnAllNodes(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	t.Parallel()
	nodes := startMembers(t, 3, failover)
	alike := func(when string, nodes []*server, want string) {
		t.Helper()
		for _, n := range nodes {
			eventually(t, "a node has the fields "+when, func() bool {
				return ownView(t, n, "HPEXPIRETIME", "h", "FIELDS", 4, "stays", "soon", "next", "last") == want
			})
		}
	}
	written := func(args ...any) {
		t.Helper()
		eventually(t, "a write is taken", func() bool { return asked(t, nodes[0], args...)[0] != '-' })
	}
	written("HSET", "h", "stays", 1, "soon", 2, "next", 3, "last", 4)
	written("HPEXPIREAT", "h", "4102444800000", "FIELDS", 2, "next", "last")
	written("HPEXPIRE", "h", 100, "FIELDS", 1, "soon")
	alike("after the first end", nodes, "-1 -2 4102444800000 4102444800000")

	leader, others := leaderOf(t, nodes)
	leader.kill()
	nodes = others
	alike("after the leader's end", others, "-1 -2 4102444800000 4102444800000")
	written("HPEXPIRE", "h", 100, "FIELDS", 1, "next")
	alike("of the next leader", others, "-1 -2 -2 4102444800000")

	leader.restart()
	nodes = append(others, leader)
	alike("after its start", nodes, "-1 -2 -2 4102444800000")
	written("HPEXPIRE", "h", 100, "FIELDS", 2, "last", "stays")
	alike("without any left", nodes, "-2 -2 -2 -2")
	eventually(t, "the key is gone", func() bool { return asked(t, nodes[0], "DBSIZE") == "0" })
}
