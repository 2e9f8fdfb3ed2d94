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

	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// shardDir returns the directory of a shard's store on a node.
func shardDir(n *nodes.Server, shard uint32) string {
	return filepath.Join(n.Dir, "shard-"+strconv.FormatUint(uint64(shard), 10))
}

// A node that cannot open a new replica logs the error, serves its other shards, and retries. A store that is too damaged
// to open at a start is replaced from the other replicas.
func TestReplicaThatCannotBeOpened(t *testing.T) {
	long.Test(t, "waits until a node retries opening a shard")
	t.Parallel()
	members := startMembers(t, 3, "--cluster-enabled", "yes", "--shards", "2")
	ctx := context.Background()
	awaitWrites := func(n *nodes.Server) {
		t.Helper()
		client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{n.Addr()}})
		defer client.Close()
		for _, key := range []string{"b", "a"} { // one key of each shard
			eventually(t, "the cluster accepts writes", func() bool { return client.Set(ctx, key, "v", 0).Err() == nil })
		}
	}
	awaitWrites(members[0])

	stuck := members[2]
	obstacle := shardDir(stuck, 3)
	if err := os.WriteFile(obstacle, []byte("not a directory"), 0o600); err != nil {
		t.Fatal(err)
	}
	mustClusterCLI(t, members[0], "add-shards", "1")
	const logMessage = "a replica cannot be opened"
	eventually(t, "the node logs the failure", func() bool { return strings.Contains(stuck.Output(), logMessage) })
	wantContains(t, stuck.Output(), "shard 3 cannot be opened")
	awaitWrites(stuck)
	if clusterStatus(t, members[0]).Settled {
		t.Error("the cluster reports that it has settled, although a replica is missing")
	}
	if err := os.Remove(obstacle); err != nil {
		t.Fatal(err)
	}
	awaitSettled(t, members[0], 3)
	isComplete := func(g status.GroupReport) bool { return g.Group == 3 && len(g.Replicas) == 3 }
	if !slices.ContainsFunc(clusterStatus(t, members[0]).Groups, isComplete) {
		t.Errorf("the groups are %+v, want shard 3 with three replicas", clusterStatus(t, members[0]).Groups)
	}

	// Damage a store while its node is down.
	connect(t, stuck).save(t)
	stuck.Terminate()
	damaged := ""
	err := filepath.WalkDir(shardDir(stuck, 2), func(path string, d os.DirEntry, err error) error {
		if err == nil && strings.Contains(strings.ToUpper(d.Name()), "MANIFEST") { // includes the manifest's mirror
			damaged = path
			err = os.Truncate(path, 1)
		}
		return err
	})
	if err != nil || damaged == "" {
		t.Fatalf("truncating the manifest %q: %v", damaged, err)
	}
	stuck.Start()
	stuck.AwaitOutput(t, "the replica is repaired")
	hasAllVoters := func() bool {
		r := clusterStatus(t, members[0])
		return r.Settled && len(r.Nodes) == 3 && !slices.ContainsFunc(r.Groups, func(g status.GroupReport) bool { return g.Voters < 3 })
	}
	eventually(t, "all shards have three voters", hasAllVoters)
	awaitWrites(stuck)

	stuck.Terminate()
	awaitWrites(members[0])
	if err := os.RemoveAll(stuck.Dir); err != nil {
		t.Fatal(err)
	}
	stuck.Start()
	eventually(t, "an empty node at the same address has replaced the old one", hasAllVoters)
	awaitWrites(stuck)
}
