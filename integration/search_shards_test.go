package integration

import (
	"context"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// startNumberedShards starts three nodes in cluster mode, with the index "numbered" and count documents.
func startNumberedShards(t *testing.T, count int, directives ...string) ([]*nodes.Server, *redis.ClusterClient) {
	t.Helper()
	members := startMembers(t, 3, append([]string{"--cluster-enabled", "yes", "--shards", "3"}, directives...)...)
	awaitSpreadLeaders(t, members)
	c := redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrsOf(members), ClusterStateReloadInterval: time.Second})
	t.Cleanup(func() { _ = c.Close() })
	mustCreateNumbered(t, searchClientOf(t, members[1].Addr()))
	fillNumbered(t, c, 0, count)
	return members, c
}

// TestSearchDuringMigrations moves slots to an old shard, to a new one and back, and empties a shard.
func TestSearchDuringMigrations(t *testing.T) {
	long.Test(t, "moves slots under load for many seconds")
	var count atomic.Int64
	members, c := startNumberedShards(t, int(count.Add(1500)))
	stopSearching := searchContinuously(t, addrsOf(members), &count)
	mustClusterCLI(t, members[0], "add-shards", "1")
	awaitSettled(t, members[0], 3)
	wantExists := func() {
		t.Helper()
		if err := newClient(t, members[2]).Do(t.Context(), createNumbered...).Err(); err == nil || err.Error() != "Index already exists" {
			t.Errorf("FT.CREATE of an existing index: got %v, want Index already exists", err)
		}
	}
	wantExists()
	mustClusterCLI(t, members[0], "add-shards", "1") // shard 5 gets the definition only through the migration
	awaitSettled(t, members[0], 3)
	stopWriting := appendNumbered(t, c, &count)
	for _, move := range [][3]string{{"1", "2", "0-2000"}, {"2", "5", "1000-2000,6000-9000"}, {"5", "1", "1000-2000"}, {"5", "4", "6000-9000"}} {
		mustClusterCLI(t, members[0], "migrate-slots", "--from", move[0], "--to", move[1], "--slots", move[2])
		eventually(t, "the migration ends", func() bool {
			r := clusterStatus(t, members[0])
			return noMigrations(&r)
		})
		awaitDocuments(t, &count, 20)
	}
	stopWriting()
	if errs := stopSearching(); len(errs) > 0 {
		t.Errorf("%d searches failed, want none; the first error is: %v", len(errs), errs[0])
	}
	addNumbered(t, c, &count, 1)
	for _, m := range members {
		wantNumbered(t, m.Addr(), int(count.Load()))
		wantNoRebuild(t, m)
	}
	wantExists()

	// Clients send FLUSHALL to the leaders of slots, so a shard without slots may keep its definitions.
	if err := c.ForEachMaster(t.Context(), func(ctx context.Context, m *redis.Client) error { return m.FlushAll(ctx).Err() }); err != nil {
		t.Fatal(err)
	}
	w := connect(t, members[0])
	w.want(t, "*0\r\n", "FT._LIST")
	w.want(t, "+OK\r\n", "FT.CREATE", "numbered", "SCHEMA", "other", "TAG")
}

// TestSearchWithLostShards loses one node, which the others replace, and then a second one.
func TestSearchWithLostShards(t *testing.T) {
	long.Test(t, "waits for failovers")
	var count atomic.Int64
	members, c := startNumberedShards(t, int(count.Add(600)), failover, "--search-timeout", "1000")
	stopSearching := searchContinuously(t, addrsOf(members), &count)
	stopWriting := appendNumbered(t, c, &count)
	awaitDocuments(t, &count, 30)
	members[2].Kill()
	awaitDocuments(t, &count, 30)
	stopWriting()
	addNumbered(t, c, &count, 1)
	wantNumbered(t, members[0].Addr(), int(count.Load()))

	// A stopped process keeps its connections open.
	members[1].Signal(t, syscall.SIGSTOP)
	survivor := searchClientOf(t, members[0].Addr())
	wantFailure := func() {
		t.Helper()
		eventually(t, "a search fails", func() bool {
			_, err := searchNumbered(t, survivor, int(count.Load()))
			if err != nil && !strings.HasPrefix(err.Error(), "CLUSTERDOWN") && !strings.HasPrefix(err.Error(), "ERR Timeout limit was reached") {
				t.Fatalf("got %v, want CLUSTERDOWN or a timeout", err)
			}
			return err != nil
		})
	}
	wantFailure()
	members[1].Kill()
	wantFailure()
	members[1].Start()
	members[2].Start()
	awaitSettled(t, members[0], 3)
	stopSearching()
	for _, m := range members {
		wantNumbered(t, m.Addr(), int(count.Load()))
		wantNoRebuild(t, m)
	}
}
