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

// newFounders describes nodes that found a cluster together. All have the same addresses, but for their own ports.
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

// startTogether starts nodes that wait for one another.
func startTogether(nodes []*server) {
	var all sync.WaitGroup
	for _, n := range nodes {
		all.Go(n.start)
	}
	all.Wait()
}

// TestFoundingTogether: nodes with empty folders found one cluster, whoever comes first. One that has lost its disk joins it, and founds none
// while it is alone.
func TestFoundingTogether(t *testing.T) {
	t.Parallel()
	nodes := newFounders(t, 3)
	startTogether(nodes)
	settle(t, nodes[0], 3)
	tell(t, nodes[1], "k", "v")
	id := status(t, nodes[0]).ClusterID
	for _, n := range nodes {
		if r := status(t, n); r.ClusterID != id || len(r.Nodes) != 3 {
			t.Fatalf("%s is of cluster %s with %d nodes, not of %s", n.addr(), r.ClusterID, len(r.Nodes), id)
		}
	}
	lost := nodes[2]
	lost.kill()
	if err := os.RemoveAll(lost.dir); err != nil {
		t.Fatal(err)
	}
	lost.start()
	if r := status(t, lost); r.ClusterID != id {
		t.Errorf("a node without its disk is of cluster %s, not of %s", r.ClusterID, id)
	}
}

// TestAFolderWithAClusterOfOne: a node that was started before it was configured has founded a cluster of its own, and stays there. It warns.
func TestAFolderWithAClusterOfOne(t *testing.T) {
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

// TestNamesOutliveAddresses: nodes that announce names find each other when all of them come back with other addresses.
func TestNamesOutliveAddresses(t *testing.T) {
	long.Test(t, "waits for nodes to find each other at new addresses")
	t.Parallel()
	if out, err := exec.Command("unshare", "--mount", "true").CombinedOutput(); err != nil {
		t.Skipf("names cannot be made here: %v: %s", err, out)
	}
	base := freePorts(t)
	hosts := filepath.Join(t.TempDir(), "hosts")
	at := "127.0.1." // where the nodes are now
	name := func() {
		text := "127.0.0.1 localhost\n"
		for i := range 3 {
			text += fmt.Sprintf("%s%d larder-%d larder\n", at, i+1, i+1)
		}
		if err := os.WriteFile(hosts, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	name()
	var nodes []*server
	for i := range 3 {
		n := newLarder(t, t.TempDir())
		own := n.args
		n.port, _ = strconv.Atoi(base + strconv.Itoa(i+1))
		n.program = "unshare"
		n.args = func(port int) []string {
			within := []string{"--mount", "sh", "-c", `mount --bind "$0" /etc/hosts && exec "$@"`, hosts, larderProgram}
			return append(append(within, own(port)...), "--bind", "127.0.0.1", fmt.Sprint(at, i+1), "--cluster-secret", clusterSecret,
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
	at = "127.0.2."
	name()
	startTogether(nodes)
	settle(t, nodes[1], 3)
	eventually(t, "the value is there again", func() bool { return clientOf(t, nodes[1]).Get(context.Background(), "k").Val() == "v" })
}

// TestFoundingOutOfABackup: nodes that found a cluster together begin with what restore-from names, and never without. While the backup cannot
// be read there is no cluster; a founder that was interrupted goes on; and a cluster that exists is not restored again.
func TestFoundingOutOfABackup(t *testing.T) {
	long.Test(t, "waits for nodes that found a cluster twice")
	t.Parallel()
	place := filepath.Join(t.TempDir(), "place")
	old := startLarder(t)
	tell(t, old, "k", "from before")
	larderSays(t, "backup", "now", "--addr", old.addr(), "--to", place)
	old.kill()
	parts, err := filepath.Glob(filepath.Join(place, "*", "backups", "*", "shard-1", "*.part"))
	if err != nil || len(parts) == 0 {
		t.Fatal(parts, err)
	}
	nodes := newFounders(t, 3, "--restore-from", place)
	for _, missing := range []string{place, parts[0]} { // nothing is restored, or half
		if err := os.Rename(missing, missing+".away"); err != nil {
			t.Fatal(err)
		}
		var started []*process
		for _, n := range nodes {
			started = append(started, startProcess(t, exec.Command(n.program, n.args(n.port)...)))
		}
		eventually(t, "the founder gives up", func() bool {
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
			if said := p.output.String(); strings.Contains(said, "Ready to accept") || strings.Contains(said, "joined the cluster") {
				t.Errorf("there is a cluster without its data:\n%s", said)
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
			t.Fatalf("%s is of cluster %s with %d nodes, not of %s", n.addr(), r.ClusterID, len(r.Nodes), id)
		}
		if got := clientOf(t, n).Get(context.Background(), "k").Val(); got != "from before" {
			t.Errorf("%s has %q", n.addr(), got)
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
		t.Errorf("a node without its disk is of cluster %s, not of %s", r.ClusterID, id)
	}
	if got := clientOf(t, lost).Get(context.Background(), "k").Val(); got != "newer" {
		t.Errorf("a node without its disk has %q", got)
	}
}
