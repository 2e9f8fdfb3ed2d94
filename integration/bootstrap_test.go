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

	"github.com/larder-db/larder/internal/test/long"
)

// newFounders configures nodes that bootstrap a cluster together. All get the same cluster-join list.
func newFounders(t *testing.T, count int, directives ...string) (nodes []*server) {
	t.Helper()
	base := freePorts(t)
	var ports []int
	var addresses []string
	for i := range count {
		port, _ := strconv.Atoi(base + strconv.Itoa(i+1))
		ports, addresses = append(ports, port), append(addresses, fmt.Sprintf("127.0.0.1:%d", port))
	}
	for _, port := range ports {
		s := newLarder(t, t.TempDir(), append([]string{"--cluster-secret", clusterSecret, "--cluster-join", strings.Join(addresses, ","),
			"--cluster-expect", strconv.Itoa(count)}, directives...)...)
		s.port = port
		nodes = append(nodes, s)
	}
	return nodes
}

// startTogether starts nodes concurrently, because they wait for each other.
func startTogether(nodes []*server) {
	var all sync.WaitGroup
	for _, n := range nodes {
		all.Go(n.start)
	}
	all.Wait()
}

// Nodes with empty directories bootstrap a single cluster, in any start order. A node that has lost its disk rejoins that cluster, and does
// not bootstrap another.
func TestBootstrapTogether(t *testing.T) {
	t.Parallel()
	nodes := newFounders(t, 3)
	startTogether(nodes)
	settle(t, nodes[0], 3)
	tell(t, nodes[1], "k", "v")
	id := status(t, nodes[0]).ClusterID
	for _, n := range nodes {
		if r := status(t, n); r.ClusterID != id || len(r.Nodes) != 3 {
			t.Fatalf("%s is in cluster %s with %d nodes, want cluster %s with 3", n.addr(), r.ClusterID, len(r.Nodes), id)
		}
	}
	lost := nodes[2]
	lost.kill()
	if err := os.RemoveAll(lost.dir); err != nil {
		t.Fatal(err)
	}
	lost.start()
	if r := status(t, lost); r.ClusterID != id {
		t.Errorf("the wiped node is in cluster %s, want %s", r.ClusterID, id)
	}
}

// A node that was started before it was configured has bootstrapped its own cluster. It stays in that cluster, and logs a warning.
func TestExistingSingleNodeClusterIgnoresJoin(t *testing.T) {
	t.Parallel()
	s := startLarder(t)
	s.kill()
	later := newFounders(t, 3)[0]
	later.dir = s.dir
	args := later.args
	later.args = func(port int) []string { return append(args(port), "--dir", s.dir) }
	later.start()
	later.awaitLog(t, "not joining the nodes in cluster-join")
	later.awaitLog(t, s.dir)
}

// Nodes that announce host names find each other after all of them restart with new IP addresses.
func TestHostNamesSurviveAddressChanges(t *testing.T) {
	long.Test(t, "waits for nodes to find each other at new addresses")
	t.Parallel()
	if out, err := exec.Command("unshare", "--mount", "true").CombinedOutput(); err != nil {
		t.Skipf("cannot create a mount namespace for /etc/hosts: %v: %s", err, out)
	}
	base := freePorts(t)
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
	var nodes []*server
	for i := range 3 {
		n := newLarder(t, t.TempDir())
		baseArgs := n.args
		n.port, _ = strconv.Atoi(base + strconv.Itoa(i+1))
		n.program = "unshare"
		n.args = func(port int) []string {
			within := []string{"--mount", "sh", "-c", `mount --bind "$0" /etc/hosts && exec "$@"`, hosts, larderProgram}
			return append(append(within, baseArgs(port)...), "--bind", "127.0.0.1", fmt.Sprint(subnet, i+1), "--cluster-secret", clusterSecret,
				"--cluster-join", fmt.Sprintf("larder-1:%s1,larder-2:%s2,larder-3:%s3", base, base, base), "--cluster-expect", "3",
				"--cluster-announce-host", fmt.Sprintf("larder-%d", i+1))
		}
		nodes = append(nodes, n)
	}
	startTogether(nodes)
	settle(t, nodes[0], 3)
	tell(t, nodes[0], "k", "v")
	for _, n := range nodes {
		n.kill()
	}
	subnet = "127.0.2."
	writeHosts()
	startTogether(nodes)
	settle(t, nodes[1], 3)
	eventually(t, "the key is readable again", func() bool { return clientOf(t, nodes[1]).Get(context.Background(), "k").Val() == "v" })
}

// Nodes that bootstrap with restore-from never start without the backup's data. No cluster forms while the backup is unreadable, an
// interrupted restore resumes, and an existing cluster is not restored again.
func TestBootstrapFromBackup(t *testing.T) {
	long.Test(t, "waits for several attempts to bootstrap a cluster")
	t.Parallel()
	location := filepath.Join(t.TempDir(), "backups")
	old := startLarder(t)
	tell(t, old, "k", "from before")
	larderSays(t, "backup", "now", "--addr", old.addr(), "--to", location)
	old.kill()
	parts, err := filepath.Glob(filepath.Join(location, "*", "backups", "*", "shard-1", "*.part"))
	if err != nil || len(parts) == 0 {
		t.Fatalf("the backup has the parts %v (%v), want at least one", parts, err)
	}
	nodes := newFounders(t, 3, "--restore-from", location)
	for _, missing := range []string{location, parts[0]} { // the restore fails at once, or halfway
		if err := os.Rename(missing, missing+".away"); err != nil {
			t.Fatal(err)
		}
		var started []*process
		for _, n := range nodes {
			started = append(started, startProcess(t, exec.Command(n.program, n.args(n.port)...)))
		}
		eventually(t, "the restore fails", func() bool {
			for _, p := range started {
				select {
				case <-p.ended:
					return strings.Contains(p.output.String(), "restore-from:")
				default:
				}
			}
			return false
		})
		for _, p := range started {
			p.kill()
			if out := p.output.String(); strings.Contains(out, "Ready to accept") || strings.Contains(out, "joined the cluster") {
				t.Errorf("a cluster formed without the backup's data:\n%s", out)
			}
		}
		if err := os.Rename(missing+".away", missing); err != nil {
			t.Fatal(err)
		}
	}
	startTogether(nodes)
	settle(t, nodes[0], 3)
	id := status(t, nodes[0]).ClusterID
	for _, n := range nodes {
		if r := status(t, n); r.ClusterID != id || len(r.Nodes) != 3 {
			t.Fatalf("%s is in cluster %s with %d nodes, want cluster %s with 3", n.addr(), r.ClusterID, len(r.Nodes), id)
		}
		if got := clientOf(t, n).Get(context.Background(), "k").Val(); got != "from before" {
			t.Errorf("%s has %q, want the value from the backup", n.addr(), got)
		}
	}
	tell(t, nodes[1], "k", "newer")
	lost := nodes[2]
	lost.kill()
	if err := os.RemoveAll(lost.dir); err != nil {
		t.Fatal(err)
	}
	lost.start()
	if r := status(t, lost); r.ClusterID != id {
		t.Errorf("the wiped node is in cluster %s, want %s", r.ClusterID, id)
	}
	if got := clientOf(t, lost).Get(context.Background(), "k").Val(); got != "newer" {
		t.Errorf("the wiped node has %q, want newer", got)
	}
}
