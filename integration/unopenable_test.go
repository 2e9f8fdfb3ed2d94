package integration

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/internal/test/long"
)

// shardFolder is where a node has a shard's store.
func shardFolder(n *server, shard uint32) string {
	return filepath.Join(n.dir, "shard-"+strconv.FormatUint(uint64(shard), 10))
}

// A node that cannot open a new replica logs the error, serves its other shards, and retries. A store that is too damaged
// to open at a start is replaced from the other replicas.
func TestReplicaThatCannotBeOpened(t *testing.T) {
	long.Test(t, "waits until a node tries again to open a shard")
	t.Parallel()
	nodes := startMembers(t, 3, "--cluster-enabled", "yes", "--shards", "2")
	ctx := context.Background()
	works := func(n *server) {
		t.Helper()
		client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{n.addr()}})
		defer client.Close()
		for _, key := range []string{"b", "a"} { // of the first shard, and of the second
			eventually(t, "the cluster takes writes", func() bool { return client.Set(ctx, key, "v", 0).Err() == nil })
		}
	}
	works(nodes[0])

	stuck := nodes[2]
	inTheWay := shardFolder(stuck, 3)
	if err := os.WriteFile(inTheWay, []byte("no folder"), 0o600); err != nil {
		t.Fatal(err)
	}
	mustCluster(t, nodes[0], "add-shards", "1")
	const told = "a replica cannot be opened"
	eventually(t, "the node tells", func() bool { return strings.Contains(stuck.output.String(), told) })
	if said := stuck.output.String(); !strings.Contains(said, "shard 3 cannot be opened") {
		t.Errorf("it does not tell which: %s", said)
	}
	works(stuck)
	if status(t, nodes[0]).Settled {
		t.Error("the cluster takes itself for settled, without a replica")
	}
	if err := os.Remove(inTheWay); err != nil {
		t.Fatal(err)
	}
	settle(t, nodes[0], 3)
	has := func(g cluster.GroupReport) bool { return g.Group == 3 && len(g.Replicas) == 3 }
	if !slices.ContainsFunc(status(t, nodes[0]).Groups, has) {
		t.Errorf("the shard has not come: %+v", status(t, nodes[0]).Groups)
	}

	// Now one is damaged while the node is down.
	connect(t, stuck).save(t)
	stuck.terminate()
	damaged := ""
	err := filepath.WalkDir(shardFolder(stuck, 2), func(path string, d os.DirEntry, err error) error {
		if err == nil && strings.Contains(strings.ToUpper(d.Name()), "MANIFEST") { // and its mirror
			damaged = path
			err = os.Truncate(path, 1)
		}
		return err
	})
	if err != nil || damaged == "" {
		t.Fatal(damaged, err)
	}
	stuck.restart()
	stuck.awaitLog(t, "the replica is repaired")
	hasAllVoters := func() bool {
		r := status(t, nodes[0])
		return r.Settled && len(r.Nodes) == 3 && !slices.ContainsFunc(r.Groups, func(g cluster.GroupReport) bool { return g.Voters < 3 })
	}
	eventually(t, "all shards have three voters", hasAllVoters)
	works(stuck)

	stuck.terminate()
	works(nodes[0])
	if err := os.RemoveAll(stuck.dir); err != nil {
		t.Fatal(err)
	}
	stuck.restart()
	eventually(t, "an empty node at the same address has replaced the old one", hasAllVoters)
	works(stuck)
}
