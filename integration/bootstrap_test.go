package integration

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// newBootstrapMembers configures nodes that bootstrap a cluster together. All get the same cluster-join list.
func newBootstrapMembers(t *testing.T, count int, directives ...string) (members []*nodes.Server) {
	t.Helper()
	base := nodes.LocalPortPrefix(t)
	var ports []int
	var addresses []string
	for i := range count {
		port, _ := strconv.Atoi(base + strconv.Itoa(i+1))
		ports, addresses = append(ports, port), append(addresses, fmt.Sprintf("127.0.0.1:%d", port))
	}
	for _, port := range ports {
		s := newLarder(t, t.TempDir(), append([]string{"--cluster-secret", nodes.ClusterSecret, "--cluster-join", strings.Join(addresses, ","),
			"--cluster-expect", strconv.Itoa(count)}, directives...)...)
		s.Port = port
		members = append(members, s)
	}
	return members
}

// startTogether starts nodes concurrently, because they wait for each other.
func startTogether(members []*nodes.Server) {
	var all sync.WaitGroup
	for _, n := range members {
		all.Go(n.Start)
	}
	all.Wait()
}

// Nodes with empty directories bootstrap a single cluster, in any start order. A node that has lost its disk rejoins that cluster, and does
// not bootstrap another.
func TestBootstrapTogether(t *testing.T) {
	t.Parallel()
	members := newBootstrapMembers(t, 3)
	startTogether(members)
	awaitSettled(t, members[0], 3)
	mustSet(t, members[1], "k", "v")
	id := clusterStatus(t, members[0]).ClusterID
	for _, n := range members {
		if r := clusterStatus(t, n); r.ClusterID != id || len(r.Nodes) != 3 {
			t.Fatalf("%s is in cluster %s with %d nodes, want cluster %s with 3", n.Addr(), r.ClusterID, len(r.Nodes), id)
		}
	}
	lost := members[2]
	lost.Kill()
	if err := os.RemoveAll(lost.Dir); err != nil {
		t.Fatal(err)
	}
	lost.Start()
	if r := clusterStatus(t, lost); r.ClusterID != id {
		t.Errorf("the wiped node is in cluster %s, want %s", r.ClusterID, id)
	}
}

// Nodes that were started before they were configured join the one that has data.
func TestSingleNodesFormOneCluster(t *testing.T) {
	t.Parallel()
	members := newBootstrapMembers(t, 3)
	for i, member := range members {
		single := startLarder(t)
		if i == 1 {
			mustSet(t, single, "k", "v")
		}
		single.Terminate()
		member.Dir = single.Dir
	}
	startTogether(members)
	for _, member := range members {
		wantValue(t, member, "k", "v")
	}
}

// Nodes that announce host names find each other after all of them restart with new IP addresses.
func TestHostNamesSurviveAddressChanges(t *testing.T) {
	long.Test(t, "waits for nodes to find each other at new addresses")
	t.Parallel()
	if out, err := exec.Command("unshare", "--mount", "true").CombinedOutput(); err != nil {
		t.Skipf("cannot create a mount namespace for /etc/hosts: %v: %s", err, out)
	}
	base := nodes.LocalPortPrefix(t)
	hosts := filepath.Join(t.TempDir(), "hosts")
	subnet := "127.0.1." // the nodes' current subnet
	writeHosts := func() {
		text := "127.0.0.1 localhost\n"
		for i := range 3 {
			text += fmt.Sprintf("%s%d larder-%d larder\n", subnet, i+1, i+1)
		}
		if err := os.WriteFile(hosts, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	writeHosts()
	var members []*nodes.Server
	for i := range 3 {
		n := newLarder(t, t.TempDir(), "--bind", "127.0.0.1", fmt.Sprint(subnet, i+1), "--cluster-secret", nodes.ClusterSecret,
			"--cluster-join", fmt.Sprintf("larder-1:%s1,larder-2:%s2,larder-3:%s3", base, base, base), "--cluster-expect", "3",
			"--cluster-announce-host", fmt.Sprintf("larder-%d", i+1))
		n.Port, _ = strconv.Atoi(base + strconv.Itoa(i+1))
		n.Wrapper = []string{"unshare", "--mount", "sh", "-c", `mount --bind "$0" /etc/hosts && exec "$@"`, hosts}
		members = append(members, n)
	}
	startTogether(members)
	awaitSettled(t, members[0], 3)
	mustSet(t, members[0], "k", "v")
	for _, n := range members {
		n.Kill()
	}
	subnet = "127.0.2."
	for i, n := range members {
		n.Directives = append(n.Directives, "--bind", "127.0.0.1", fmt.Sprint(subnet, i+1))
	}
	writeHosts()
	startTogether(members)
	awaitSettled(t, members[1], 3)
	eventually(t, "the key is readable again", func() bool { return newClient(t, members[1]).Get(context.Background(), "k").Val() == "v" })
}

// Nodes that bootstrap with restore-from never start without the backup's data. No cluster forms while the backup is unreadable, an
// interrupted restore resumes, and an existing cluster is not restored again.
func TestBootstrapFromBackup(t *testing.T) {
	long.Test(t, "waits for several attempts to bootstrap a cluster")
	t.Parallel()
	location := filepath.Join(t.TempDir(), "backups")
	old := startLarder(t)
	mustSet(t, old, "k", "from before")
	mustRunLarder(t, "backup", "now", "--addr", old.Addr(), "--to", location)
	old.Kill()
	parts, err := filepath.Glob(filepath.Join(location, "*", "backups", "*", "shard-1", "*.part"))
	if err != nil || len(parts) == 0 {
		t.Fatalf("the backup has the parts %v (%v), want at least one", parts, err)
	}
	members := newBootstrapMembers(t, 3, "--restore-from", location)
	for _, missing := range []string{location, parts[0]} { // the restore fails at once, or halfway
		if err := os.Rename(missing, missing+".away"); err != nil {
			t.Fatal(err)
		}
		for _, n := range members {
			n.Launch()
		}
		eventually(t, "the restore fails", func() bool {
			for _, p := range members {
				if p.HasExited() {
					return strings.Contains(p.Output(), "restore-from:")
				}
			}
			return false
		})
		for _, p := range members {
			p.Kill()
			if out := p.Output(); strings.Contains(out, "Ready to accept") || strings.Contains(out, "joined the cluster") {
				t.Errorf("a cluster formed without the backup's data:\n%s", out)
			}
		}
		if err := os.Rename(missing+".away", missing); err != nil {
			t.Fatal(err)
		}
	}
	startTogether(members)
	awaitSettled(t, members[0], 3)
	id := clusterStatus(t, members[0]).ClusterID
	for _, n := range members {
		if r := clusterStatus(t, n); r.ClusterID != id || len(r.Nodes) != 3 {
			t.Fatalf("%s is in cluster %s with %d nodes, want cluster %s with 3", n.Addr(), r.ClusterID, len(r.Nodes), id)
		}
		if got := newClient(t, n).Get(context.Background(), "k").Val(); got != "from before" {
			t.Errorf("%s has %q, want the value from the backup", n.Addr(), got)
		}
	}
	mustSet(t, members[1], "k", "newer")
	lost := members[2]
	lost.Kill()
	if err := os.RemoveAll(lost.Dir); err != nil {
		t.Fatal(err)
	}
	lost.Start()
	if r := clusterStatus(t, lost); r.ClusterID != id {
		t.Errorf("the wiped node is in cluster %s, want %s", r.ClusterID, id)
	}
	if got := newClient(t, lost).Get(context.Background(), "k").Val(); got != "newer" {
		t.Errorf("the wiped node has %q, want newer", got)
	}
}
