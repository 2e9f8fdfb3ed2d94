package integration

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/internal/test/long"
)

// clusterSecret is the secret that the nodes of these tests share.
const clusterSecret = "only for tests"

// newMember configures a node that joins the cluster of seed, or bootstraps a new cluster if seed is nil.
func newMember(t testing.TB, seed *server, directives ...string) *server {
	t.Helper()
	clusterArgs := []string{"--cluster-secret", clusterSecret}
	if seed != nil {
		clusterArgs = append(clusterArgs, "--cluster-join", seed.addr())
	}
	s := newLarder(t, t.TempDir(), append(clusterArgs, directives...)...)
	baseArgs, last, peers, admin := s.args, 0, 0, 0
	s.args = func(port int) []string {
		if port != last { // a start that retries on another client port also gets new cluster and admin ports
			last, peers, admin = port, freePort(t), freePort(t)
		}
		return append(baseArgs(port), "--cluster-port", strconv.Itoa(peers), "--admin-port", strconv.Itoa(admin))
	}
	return s
}

// startMembers starts a cluster, and waits until each group has three voters, or count voters if that is fewer.
func startMembers(t testing.TB, count int, directives ...string) []*server {
	t.Helper()
	var nodes []*server
	for i := range count {
		var first *server
		if i > 0 {
			first = nodes[0]
		}
		n := newMember(t, first, directives...)
		n.start()
		nodes = append(nodes, n)
	}
	settle(t, nodes[0], min(count, 3))
	return nodes
}

// settle waits until the cluster has settled with the given number of voters per group.
func settle(t testing.TB, n *server, voters int) {
	t.Helper()
	mustCluster(t, n, "wait", "--voters", strconv.Itoa(voters), "--settled", "--timeout", patience.String())
}

// onCluster runs a larder cluster command against a node.
func onCluster(t testing.TB, n *server, args ...string) (string, error) {
	t.Helper()
	return runTool(t, nil, larderProgram, append([]string{"cluster", args[0], "--addr", n.addr()}, args[1:]...)...)
}

func mustCluster(t testing.TB, n *server, args ...string) string {
	t.Helper()
	out, err := onCluster(t, n, args...)
	if err != nil {
		t.Fatalf("larder cluster %s: %v: %s", strings.Join(args, " "), err, out)
	}
	return out
}

// refusedBy runs a larder cluster command, which must fail with an error that contains want.
func refusedBy(t testing.TB, n *server, want string, args ...string) {
	t.Helper()
	if out, err := onCluster(t, n, args...); err == nil || !strings.Contains(out, want) {
		t.Errorf("larder cluster %s: %v: %q; want %q", strings.Join(args, " "), err, out, want)
	}
}

func status(t testing.TB, n *server) (r cluster.Report) {
	t.Helper()
	if err := json.Unmarshal([]byte(mustCluster(t, n, "status", "--json")), &r); err != nil {
		t.Fatal(err)
	}
	return r
}

// eventually polls cond until it is true, and fails the test on a timeout.
func eventually(t testing.TB, what string, cond func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !cond(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

func clientOf(t testing.TB, n *server) *redis.Client {
	t.Helper()
	c := redis.NewClient(&redis.Options{Addr: n.addr(), MaxRetries: -1, ReadTimeout: patience})
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// awaitSpreadLeaders waits until every node reports that each node leads a shard. A new cluster hands shards over after it has settled.
func awaitSpreadLeaders(t testing.TB, nodes []*server) {
	t.Helper()
	for _, n := range nodes {
		client := clientOf(t, n)
		eventually(t, "each node leads a shard", func() bool {
			//lint:ignore SA1019 most clients ask for slots
			slots, err := client.ClusterSlots(context.Background()).Result()
			leaders := map[string]bool{}
			for _, s := range slots {
				leaders[s.Nodes[0].Addr] = true
			}
			return err == nil && len(leaders) == len(nodes)
		})
	}
}

// tell sets a key through a node. It retries, because leaders can change on a busy machine.
func tell(t testing.TB, n *server, key, value string) {
	t.Helper()
	eventually(t, "a write is accepted", func() bool { return clientOf(t, n).Set(context.Background(), key, value, 0).Err() == nil })
}

// knows checks a key's value through a node. It retries errors, but not wrong values.
func knows(t testing.TB, n *server, key, value string) {
	t.Helper()
	var got string
	eventually(t, "a read succeeds", func() (answered bool) {
		var err error
		got, err = clientOf(t, n).Get(context.Background(), key).Result()
		return err == nil || errors.Is(err, redis.Nil)
	})
	if got != value {
		t.Errorf("%s is %q, want %q", key, got, value)
	}
}

// leaderOf returns the leader of the first shard, and the other nodes.
func leaderOf(t testing.TB, nodes []*server) (leader *server, others []*server) {
	t.Helper()
	eventually(t, "there is a leader", func() bool {
		leader, others = nil, nil
		for _, n := range nodes {
			role, err := clientOf(t, n).Do(context.Background(), "ROLE").Slice()
			if err == nil && len(role) > 0 && role[0] == "master" && leader == nil {
				leader = n
				continue
			}
			others = append(others, n)
		}
		return leader != nil
	})
	return leader, others
}

// Nodes that the cluster has admitted exit before they receive any data, and then restart at different addresses.
func TestJoinedNodesRestartAtNewAddresses(t *testing.T) {
	long.Test(t, "waits for the cluster to find nodes at new addresses")
	t.Parallel()
	first := newMember(t, nil)
	first.start()
	for range 2 {
		taken, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		port := taken.Addr().(*net.TCPAddr).Port
		n := newMember(t, first)
		n.process = startProcess(t, exec.Command(n.program, n.args(port)...))
		err = n.wait(t)
		if out := n.output.String(); err == nil || !strings.Contains(out, "joined the cluster") || !strings.Contains(out, "address already in use") {
			t.Fatalf("a node whose port is in use exited with %v, want it to join and then fail to listen:\n%s", err, out)
		}
		if err := taken.Close(); err != nil {
			t.Fatal(err)
		}
		n.start()
	}
	settle(t, first, 3)
}

func TestMembershipChanges(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	nodes := startMembers(t, 3, failover, "--replace-after", "1")
	if out := mustCluster(t, nodes[0], "add"); !strings.Contains(out, "--cluster-join "+nodes[0].addr()) {
		t.Errorf("larder cluster add does not show the join directive:\n%s", out)
	}
	spare := newMember(t, nodes[1], "--replace-after", "1")
	spare.start()
	mustCluster(t, nodes[0], "add", spare.addr())
	tell(t, spare, "k", "v")

	// A dead node is replaced automatically, and can then be removed.
	lost := nodes[2]
	lost.kill()
	hasReplica := func(n *server) bool {
		for _, r := range status(t, nodes[0]).Nodes {
			if r.Client == n.addr() {
				return r.Replicas > 0
			}
		}
		return false
	}
	eventually(t, "the spare node has the replica", func() bool { return hasReplica(spare) && !hasReplica(lost) })
	settle(t, nodes[0], 3)
	mustCluster(t, nodes[0], "remove", lost.addr())
	if printed := lost.refusedLater(); !strings.Contains(printed, "was removed from the cluster") {
		t.Errorf("a removed node did not report its removal at startup:\n%s", printed)
	}
	if got := len(status(t, nodes[0]).Nodes); got != 3 {
		t.Errorf("%d nodes are left, want 3", got)
	}

	// Another is drained and removed while it runs.
	mustCluster(t, nodes[0], "replicas", "1")
	settle(t, nodes[0], 1)
	mustCluster(t, nodes[0], "drain", spare.addr())
	eventually(t, "the drained node has no replicas", func() bool { return !hasReplica(spare) && status(t, nodes[0]).Settled })
	mustCluster(t, nodes[0], "remove", spare.addr())
	const exitRemoved = 77 // larder.service does not restart after this code
	var end *exec.ExitError
	if err := spare.wait(t); !errors.As(err, &end) || end.ExitCode() != exitRemoved || !strings.Contains(spare.output.String(), "was removed from the cluster") {
		t.Errorf("a removed node exited with %v, want code 77 and an explanation:\n%s", err, spare.output.String())
	}
	knows(t, nodes[0], "k", "v")

	// With cluster-rejoin it returns as a new node, and deletes only its own files.
	notes := filepath.Join(spare.dir, "hot-notes.txt")
	if err := os.WriteFile(notes, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	args := spare.args
	spare.args = func(port int) []string { return append(args(port), "--cluster-rejoin", "yes") }
	spare.start()
	mustCluster(t, nodes[0], "add", spare.addr())
	knows(t, spare, "k", "v")
	if _, err := os.Stat(notes); err != nil {
		t.Error(err)
	}
}

// Every node reports dead members in its Sentinel replies, including a follower and the last surviving node.
func TestSentinelReportsDeadMembers(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	t.Parallel()
	nodes := startMembers(t, 3, failover)
	_, others := leaderOf(t, nodes)
	observer, killed := others[0], others[1]
	ctx := context.Background()
	// reportsDead reports whether SENTINEL SENTINELS and SENTINEL CKQUORUM on n both show the given number of dead nodes.
	reportsDead := func(n *server, dead int) bool {
		c := redis.NewSentinelClient(&redis.Options{Addr: n.addr(), MaxRetries: -1, ReadTimeout: patience})
		defer func() { _ = c.Close() }()
		shown := 0
		list, err := c.Sentinels(ctx, "mymaster").Result()
		for _, s := range list {
			if strings.HasPrefix(s["flags"], "s_down") {
				shown++
			}
		}
		quorum, refused := c.CkQuorum(ctx, "mymaster").Result()
		if refused != nil {
			quorum = refused.Error()
		}
		return err == nil && shown == dead && strings.Contains(quorum, fmt.Sprint(" ", 3-dead, " usable"))
	}
	eventually(t, "all nodes are reported alive", func() bool { return reportsDead(observer, 0) })
	killed.kill()
	eventually(t, "the dead node is reported", func() bool { return reportsDead(observer, 1) })
	for _, n := range nodes {
		if n != killed && n != observer {
			eventually(t, "the other survivor also reports the dead node", func() bool { return reportsDead(n, 1) })
			n.kill()
		}
	}
	eventually(t, "both dead nodes are reported", func() bool { return reportsDead(observer, 2) })
	killed.restart()
	eventually(t, "the restarted node is reported alive", func() bool { return reportsDead(observer, 1) })
}

// A dead node can be removed even without a spare node. It is not declared gone until replace-after is set at run time.
func TestGoneMemberIsRemoved(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	nodes := startMembers(t, 3, failover, "--replace-after", "0")
	tell(t, nodes[0], "k", "v")
	nodes[2].kill()
	mustCluster(t, nodes[0], "replicas", "1")
	if s := status(t, nodes[0]).Nodes[2]; s.State != cluster.NodeUp || s.Answers {
		t.Errorf("the killed node is %+v, want it up but unresponsive", s)
	}
	for _, n := range nodes[:2] {
		if err := clientOf(t, n).ConfigSet(context.Background(), "replace-after", "1").Err(); err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, "the node is gone, and has no replica", func() bool {
		r := status(t, nodes[0])
		return r.Nodes[2].State == cluster.NodeGone && r.Nodes[2].Replicas == 0 && len(r.Moves) == 0
	})
	refusedBy(t, nodes[0], "votes in the meta group: drain the node first", "remove", nodes[2].addr())
	mustCluster(t, nodes[0], "drain", nodes[2].addr())
	eventually(t, "the node is removed", func() bool {
		_, err := onCluster(t, nodes[0], "remove", nodes[2].addr())
		return err == nil
	})
	settle(t, nodes[0], 1)
	knows(t, nodes[1], "k", "v")
}

// refusedLater starts a server that must exit with an error, possibly after it has begun serving. It returns the server's output.
func (s *server) refusedLater() string {
	s.t.Helper()
	s.process = startProcess(s.t, s.command())
	if err := s.wait(s.t); err == nil {
		s.t.Errorf("the server exited with code 0, want a failure")
	}
	return s.output.String()
}

func TestInvalidMembershipRequestsAreRefused(t *testing.T) {
	long.Test(t, "starts a process for each refusal")
	t.Parallel()
	first := newMember(t, nil)
	first.start()
	refusedBy(t, first, "is the last one", "remove", first.addr())
	refusedBy(t, first, "is the last one", "drain", first.addr())

	stranger := newMember(t, first, "--cluster-secret", "another")
	if out := stranger.refused(); !strings.Contains(out, "the peer failed authentication") {
		t.Errorf("a node with a wrong secret did not report failed authentication:\n%s", out)
	}
	first.awaitLog(t, "a peer was refused")

	open := newMember(t, nil, "--admin-bind", "0.0.0.0")
	if out := open.refused(); !strings.Contains(out, "needs an admin-token") {
		t.Errorf("a node with a public admin API did not ask for an admin-token:\n%s", out)
	}

	second := newMember(t, first)
	second.start()
	third := newMember(t, first)
	third.start()
	settle(t, first, 3)

	// A node with existing data stays in its cluster, whether cluster-join names that cluster or another one.
	other := newMember(t, nil)
	other.start()
	for _, n := range []*server{second, other} {
		before := status(t, n)
		n.terminate()
		directives := n.args
		n.args = func(port int) []string { return append(directives(port), "--cluster-join", third.addr()) }
		n.restart()
		settle(t, n, min(len(before.Nodes), 3))
		if after := status(t, n); after.ClusterID != before.ClusterID || len(after.Nodes) != len(before.Nodes) {
			t.Errorf("the status after the restart is %+v, want the same cluster and nodes as in %+v", after, before)
		}
		n.awaitLog(t, "cluster-join has no effect")
	}
	settle(t, first, 3)

	spare := newMember(t, first)
	spare.start()
	mustCluster(t, first, "add", spare.addr())
	var holder, free string
	r := status(t, first)
	for _, n := range r.Nodes {
		if n.Replicas > 0 {
			holder = n.Client
		} else {
			free = n.Client
		}
	}
	refusedBy(t, first, "is not a member", "move-shard", "--shard", "1", "--from", holder, "--to", "127.0.0.1:1")
	refusedBy(t, first, "has no replica", "move-shard", "--shard", "1", "--from", free, "--to", free)
	refusedBy(t, first, "already has a replica of shard 1", "move-shard", "--shard", "1", "--from", holder, "--to", holder)
	refusedBy(t, first, "there is no shard 7", "move-shard", "--shard", "7", "--from", holder, "--to", free)
	refusedBy(t, first, "drain the node first", "remove", holder)
	refusedBy(t, first, "is not a member", "remove", "127.0.0.1:1")
	refusedBy(t, first, "invalid number of replicas 9", "replicas", "9")

	// A move to an unreachable node stays in progress until it is cancelled.
	for _, n := range []*server{second, third, spare} {
		if n.addr() == free {
			n.kill()
		}
	}
	mustCluster(t, first, "move-shard", "--shard", "1", "--from", holder, "--to", free)
	refusedBy(t, first, "is in progress", "move-shard", "--shard", "1", "--from", holder, "--to", free)
	moves := status(t, first).Moves
	if len(moves) != 1 {
		t.Fatalf("the moves are %+v, want exactly one", moves)
	}
	mustCluster(t, first, "cancel", "--move", strconv.FormatUint(moves[0].ID, 10))
	eventually(t, "the move is cancelled", func() bool { return len(status(t, first).Moves) == 0 })
}

func TestLostMajority(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	t.Parallel()
	nodes := startMembers(t, 3, failover)
	for i := range 100 {
		tell(t, nodes[i%3], fmt.Sprint("k", i), fmt.Sprint(i))
	}
	before := status(t, nodes[0])
	survivor, lost := nodes[2], nodes[:2]
	eventually(t, "all replicas have caught up", func() bool {
		for _, g := range status(t, nodes[0]).Groups {
			for _, r := range g.Replicas {
				if r.Lag > 0 {
					return false
				}
			}
		}
		return true
	})
	recover := func(want string, flags ...string) {
		t.Helper()
		out, err := runTool(t, nil, larderProgram, append([]string{"cluster", "recover", "--dir", survivor.dir}, flags...)...)
		if !strings.Contains(out, want) || (err == nil) != (len(flags) > 0) {
			t.Fatalf("larder cluster recover %v: %v\n%s", flags, err, out)
		}
	}
	for _, n := range lost {
		n.kill()
	}
	recover("in use by another server")
	survivor.kill()
	recover("nothing has been changed")
	recover("MAY LOSE ACKNOWLEDGED WRITES", "--accept-data-loss")
	survivor.restart()
	settle(t, survivor, 1)
	after := status(t, survivor)
	if after.ClusterID == before.ClusterID || len(after.Nodes) != 1 || after.Epoch <= before.Epoch {
		t.Errorf("the status after recovery is %+v, want one node, a new cluster ID and a later epoch than in %+v", after, before)
	}
	for i := range 100 {
		knows(t, survivor, fmt.Sprint("k", i), fmt.Sprint(i))
	}
	tell(t, survivor, "k0", "new")

	// The lost nodes restart, but now belong to a different cluster.
	for _, n := range lost {
		n.restart()
	}
	const otherCluster = "belongs to another cluster"
	eventually(t, "both sides log that the other belongs to another cluster", func() bool {
		return strings.Contains(survivor.output.String(), otherCluster) &&
			strings.Contains(lost[0].output.String()+lost[1].output.String(), otherCluster)
	})
	knows(t, survivor, "k0", "new")
	if got := len(status(t, survivor).Nodes); got != 1 {
		t.Errorf("the recovered cluster has %d nodes, want 1", got)
	}
	// With empty directories, they can join.
	for _, n := range lost {
		n.kill()
		if err := os.RemoveAll(n.dir); err != nil {
			t.Fatal(err)
		}
		directives := n.args
		n.args = func(port int) []string { return append(directives(port), "--cluster-join", survivor.addr()) }
		n.start()
	}
	settle(t, survivor, 3)
	for _, n := range nodes {
		knows(t, n, "k0", "new")
	}
}

func TestMembersOverTLS(t *testing.T) {
	long.Test(t, "waits for a failover")
	t.Parallel()
	files, _ := certified(t)
	nodes := startMembers(t, 3, append(files, "--tls-cluster", "yes")...)
	leader, others := leaderOf(t, nodes)
	tell(t, others[0], "k", "v")
	leader.kill()
	knows(t, others[1], "k", "v") // the new leader has the acknowledged write
	// A node without TLS cannot join, even with the cluster secret.
	plain := newMember(t, others[0])
	plain.process = startProcess(t, exec.Command(plain.program, plain.args(freePort(t))...))
	eventually(t, "the node without TLS logs why it cannot join", func() bool {
		return strings.Contains(plain.output.String(), "check that tls-cluster is the same")
	})
	if got := len(status(t, others[0]).Nodes); got != 3 {
		t.Errorf("the cluster has %d nodes, want 3", got)
	}
}

// An unauthenticated peer on the cluster port receives at most a nonce, whatever it sends.
func TestClusterPortRevealsNothingWithoutAuthentication(t *testing.T) {
	t.Parallel()
	n := newMember(t, nil)
	n.start()
	port := n.args(n.port)
	at := ""
	for i, a := range port {
		if a == "--cluster-port" {
			at = net.JoinHostPort("127.0.0.1", port[i+1])
		}
	}
	for _, input := range []string{"", "PING\r\n", "GET / HTTP/1.1\r\nHost: x\r\n\r\n", "\x16\x03\x01\x02\x00\x01\x00", "LRDP\x01" + strings.Repeat("x", 200)} {
		conn, err := net.Dial("tcp", at)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = conn.Write([]byte(input)) // the server may close the connection first
		if input == "" {
			_ = conn.(*net.TCPConn).CloseWrite()
		}
		_ = conn.SetDeadline(time.Now().Add(patience))
		received := 0
		buffer := make([]byte, 1024)
		for {
			k, err := conn.Read(buffer)
			received += k
			if err != nil {
				if e, ok := err.(net.Error); ok && e.Timeout() {
					t.Errorf("%q: the connection is kept open", input)
				}
				break
			}
		}
		_ = conn.Close()
		if received > 32 {
			t.Errorf("%q: received %d bytes, want at most 32", input, received)
		}
	}
}

// certified creates a CA and a node certificate. It returns the directives that use them, and a matching client configuration.
func certified(t *testing.T) (directives []string, client *tls.Config) {
	t.Helper()
	dir := t.TempDir()
	ca := newAuthority(t)
	ca.write(t, dir, "ca.pem")
	ca.issue(t, filepath.Join(dir, "node"))
	cert, err := tls.LoadX509KeyPair(filepath.Join(dir, "node.pem"), filepath.Join(dir, "node.key"))
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(ca.cert)
	return []string{"--tls-cert-file", filepath.Join(dir, "node.pem"), "--tls-key-file", filepath.Join(dir, "node.key"),
		"--tls-ca-cert-file", filepath.Join(dir, "ca.pem")}, &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{cert}}
}

// TLS clients are redirected to TLS ports, and plaintext clients to plaintext ports.
func TestRedirectionsMatchClientTransport(t *testing.T) {
	t.Parallel()
	directives, secure := certified(t)
	directives = append(directives, "--cluster-enabled", "yes")
	tlsPorts := []string{strconv.Itoa(freePort(t)), strconv.Itoa(freePort(t))}
	first := newMember(t, nil, append(directives, "--tls-port", tlsPorts[0])...)
	first.start()
	second := newMember(t, first, append(directives, "--tls-port", tlsPorts[1])...)
	second.start()
	ctx := context.Background()
	for _, c := range []struct {
		client *redis.Options
		want   string
	}{
		{&redis.Options{Addr: second.addr()}, first.addr()},
		{&redis.Options{Addr: net.JoinHostPort("127.0.0.1", tlsPorts[1]), TLSConfig: secure}, net.JoinHostPort("127.0.0.1", tlsPorts[0])},
	} {
		c.client.MaxRetries, c.client.ReadTimeout = -1, patience
		client := redis.NewClient(c.client)
		defer client.Close()
		eventually(t, "the node redirects to the leader", func() bool {
			if fmt.Sprint(client.Get(ctx, "a").Err()) == "MOVED 15495 "+c.want {
				return true
			}
			asked(t, first, "CLUSTER", "FAILOVER") // on a busy machine, the second node may have become the leader
			return false
		})
		//lint:ignore SA1019 most clients ask for slots
		slots, err := client.ClusterSlots(ctx).Result()
		if err != nil || len(slots) != 1 || slots[0].Nodes[0].Addr != c.want {
			t.Errorf("CLUSTER SLOTS: %+v, %v; want %s first", slots, err, c.want)
		}
		cluster := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{c.client.Addr}, TLSConfig: c.client.TLSConfig})
		defer cluster.Close()
		eventually(t, "a write is accepted", func() bool { return cluster.Set(ctx, "a", "v", 0).Err() == nil })
	}
}

// The members have no plaintext client port, and both clients and joining nodes must present a certificate.
func TestMembersWithOnlyTLSPorts(t *testing.T) {
	t.Parallel()
	files, config := certified(t)
	secure := func(seed *server) *server {
		n := newMember(t, seed, files...)
		directives := n.args
		n.args = func(port int) []string {
			return append(directives(port), "--port", "0", "--tls-port", strconv.Itoa(port))
		}
		return n
	}
	client := func(n *server) *redis.Client {
		c := redis.NewClient(&redis.Options{Addr: n.addr(), MaxRetries: -1, ReadTimeout: patience, TLSConfig: config})
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	ctx := context.Background()
	var members []*server
	for range 3 {
		var first *server
		if len(members) > 0 {
			first = members[0]
		}
		n := secure(first)
		n.port = freePort(t)
		n.process = startProcess(t, n.command())
		eventually(t, "the node answers PING", func() bool {
			select {
			case <-n.ended:
				t.Fatalf("the node exited:\n%s", n.output.String())
			default:
			}
			return client(n).Ping(ctx).Err() == nil
		})
		members = append(members, n)
	}
	eventually(t, "a write is accepted", func() bool { return client(members[2]).Set(ctx, "k", "v", 0).Err() == nil })
	eventually(t, "the key is readable", func() bool { return client(members[1]).Get(ctx, "k").Val() == "v" })
	if out, err := onCluster(t, members[0], "status"); err == nil || !strings.Contains(out, "certificate required") {
		t.Errorf("larder cluster without a certificate: %v: %s", err, out)
	}
	mustCluster(t, members[0], "status", "--cert", files[1], "--key", files[3])
	if out, err := onCluster(t, members[0], "status", "--cert", files[1]); err == nil || !strings.Contains(out, "--key") {
		t.Errorf("a certificate without its key: %v: %s", err, out)
	}
	plain := newMember(t, members[0])
	plain.port = freePort(t)
	plain.process = startProcess(t, plain.command())
	eventually(t, "the node without a certificate logs why it cannot join", func() bool {
		return strings.Contains(plain.output.String(), "waiting to join") && strings.Contains(plain.output.String(), "certificate required")
	})
}
