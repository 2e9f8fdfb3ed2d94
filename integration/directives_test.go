package integration

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/status"
)

func TestClusterAddPrintsTheSharedDirectives(t *testing.T) {
	shared := []string{"--cluster-enabled", "yes", "--maxmemory-policy", "allkeys-lru"}
	first := startMembers(t, 1, shared...)[0]
	command := regexp.MustCompile(`larder server .*`).FindString(mustClusterCLI(t, first, "add"))
	wantContains(t, command, "--cluster-enabled yes", "--maxmemory-policy allkeys-lru")
	for _, name := range []string{"databases", "backup-", "lease", "overflow", "replace-after"} {
		if strings.Contains(command, name) {
			t.Errorf("%q has the default of %s", command, name)
		}
	}

	added := newMember(t, first)
	added.Start()
	wantContains(t, mustClusterCLI(t, first, "add", added.Addr()), "warning: the node has cluster-enabled no, and other nodes have yes")
	wantContains(t, mustClusterCLI(t, first, "status"), added.Addr()+" lacks cluster-enabled yes")
	connect(t, added).want(t, "*2\r\n"+bulk("maxmemory-policy")+bulk("allkeys-lru"), "CONFIG", "GET", "maxmemory-policy")
}

func TestMoveLeader(t *testing.T) {
	members := startMembers(t, 3, "--cluster-enabled", "yes", "--shards", "3")
	awaitSpreadLeaders(t, members)
	before := clusterStatus(t, members[0])
	target := before.Nodes[slices.IndexFunc(before.Nodes, func(n status.NodeReport) bool { return n.ID != before.Groups[1].Leader })]
	mustClusterCLI(t, members[0], "move-leader", "--shard", "1", "--to", target.Client, "--timeout", "2m")
	if g := clusterStatus(t, members[0]).Groups[1]; g.Leader != target.ID || !g.Pinned {
		t.Errorf("shard 1 is led by %s, and pinned: %t; want %s and true", g.Leader, g.Pinned, target.ID)
	}
	wantClusterCLIError(t, members[0], "there is no shard 9", "move-leader", "--shard", "9", "--to", target.Client)
	wantClusterCLIError(t, members[0], "is not a member", "move-leader", "--shard", "1", "--to", "nonexistent")
}
