package integration

import (
	"context"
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

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// Nodes that the cluster has admitted exit before they receive any data, and then restart at different addresses.
func TestJoinedNodesRestartAtNewAddresses(t *testing.T) {
	long.Test(t, "waits for the cluster to find nodes at new addresses")
	t.Parallel()
	first := newMember(t, nil)
	first.Start()
	for range 2 {
		taken, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		n := newMember(t, first)
		n.Port = taken.Addr().(*net.TCPAddr).Port
		n.Launch()
		err = n.Wait(t)
		if out := n.Output(); err == nil || !strings.Contains(out, "joined the cluster") || !strings.Contains(out, "address already in use") {
			t.Fatalf("a node whose port is in use exited with %v, want it to join and then fail to listen:\n%s", err, out)
		}
		if err := taken.Close(); err != nil {
			t.Fatal(err)
		}
		n.Port = 0
		n.Start()
	}
	awaitSettled(t, first, 3)
}

func TestMembershipChanges(t *testing.T) {
	long.Test(t, "waits for failovers")
	members := startMembers(t, 3, failover, "--replace-after", "1")
	if out := mustClusterCLI(t, members[0], "add"); !strings.Contains(out, "--cluster-join "+members[0].Addr()) {
		t.Errorf("larder cluster add does not show the join directive:\n%s", out)
	}
	spare := newMember(t, members[1], "--replace-after", "1")
	spare.Start()
	mustClusterCLI(t, members[0], "add", spare.Addr())
	mustSet(t, spare, "k", "v")

	// A dead node is replaced automatically, and can then be removed.
	lost := members[2]
	lost.Kill()
	hasReplica := func(n *nodes.Server) bool {
		for _, r := range clusterStatus(t, members[0]).Nodes {
			if r.Client == n.Addr() {
				return r.Replicas > 0
			}
		}
		return false
	}
	eventually(t, "the spare node has the replica", func() bool { return hasReplica(spare) && !hasReplica(lost) })
	awaitSettled(t, members[0], 3)
	mustClusterCLI(t, members[0], "remove", lost.Addr())
	wantContains(t, lost.WantFailure(), "was removed from the cluster")
	if got := len(clusterStatus(t, members[0]).Nodes); got != 3 {
		t.Errorf("%d nodes are left, want 3", got)
	}

	// Another is drained and removed while it runs.
	mustClusterCLI(t, members[0], "replicas", "1")
	awaitSettled(t, members[0], 1)
	mustClusterCLI(t, members[0], "drain", spare.Addr())
	eventually(t, "the drained node has no replicas", func() bool { return !hasReplica(spare) && clusterStatus(t, members[0]).Settled })
	mustClusterCLI(t, members[0], "remove", spare.Addr())
	const exitRemoved = 77 // larder.service does not restart after this code
	var end *exec.ExitError
	if err := spare.Wait(t); !errors.As(err, &end) || end.ExitCode() != exitRemoved || !strings.Contains(spare.Output(), "was removed from the cluster") {
		t.Errorf("a removed node exited with %v, want code 77 and an explanation:\n%s", err, spare.Output())
	}
	wantValue(t, members[0], "k", "v")

	// With cluster-rejoin it returns as a new node, and deletes only its own files.
	notes := filepath.Join(spare.Dir, "hot-notes.txt")
	if err := os.WriteFile(notes, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	spare.Directives = append(spare.Directives, "--cluster-rejoin", "yes")
	spare.Start()
	mustClusterCLI(t, members[0], "add", spare.Addr())
	wantValue(t, spare, "k", "v")
	if _, err := os.Stat(notes); err != nil {
		t.Error(err)
	}
}

// Every node reports dead members in its Sentinel replies, including a follower and the last surviving node.
func TestSentinelReportsDeadMembers(t *testing.T) {
	long.Test(t, "waits for failovers")
	t.Parallel()
	members := startMembers(t, 3, failover)
	_, others := awaitLeader(t, members)
	observer, killed := others[0], others[1]
	ctx := context.Background()
	// reportsDead reports whether SENTINEL SENTINELS and SENTINEL CKQUORUM on n both show the given number of dead nodes.
	reportsDead := func(n *nodes.Server, dead int) bool {
		c := redis.NewSentinelClient(&redis.Options{Addr: n.Addr(), MaxRetries: -1, ReadTimeout: waitTimeout})
		defer func() { _ = c.Close() }()
		shown := 0
		list, err := c.Sentinels(ctx, "mymaster").Result()
		for _, s := range list {
			if strings.HasPrefix(s["flags"], "s_down") {
				shown++
			}
		}
		quorum, quorumErr := c.CkQuorum(ctx, "mymaster").Result()
		if quorumErr != nil {
			quorum = quorumErr.Error()
		}
		return err == nil && shown == dead && strings.Contains(quorum, fmt.Sprint(" ", 3-dead, " usable"))
	}
	eventually(t, "all nodes are reported alive", func() bool { return reportsDead(observer, 0) })
	killed.Kill()
	eventually(t, "the dead node is reported", func() bool { return reportsDead(observer, 1) })
	for _, n := range members {
		if n != killed && n != observer {
			eventually(t, "the other survivor also reports the dead node", func() bool { return reportsDead(n, 1) })
			n.Kill()
		}
	}
	eventually(t, "both dead nodes are reported", func() bool { return reportsDead(observer, 2) })
	killed.Start()
	eventually(t, "the restarted node is reported alive", func() bool { return reportsDead(observer, 1) })
}

// A dead node can be removed even without a spare node. It is not declared gone until replace-after is set at run time.
func TestGoneMemberIsRemoved(t *testing.T) {
	long.Test(t, "waits for failovers")
	members := startMembers(t, 3, failover, "--replace-after", "0")
	mustSet(t, members[0], "k", "v")
	members[2].Kill()
	mustClusterCLI(t, members[0], "replicas", "1")
	if s := clusterStatus(t, members[0]).Nodes[2]; s.State != metadata.NodeUp || s.Answers {
		t.Errorf("the killed node is %+v, want it up but unresponsive", s)
	}
	for _, n := range members[:2] {
		if err := newClient(t, n).ConfigSet(context.Background(), "replace-after", "1").Err(); err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, "the node is gone, and has no replica", func() bool {
		r := clusterStatus(t, members[0])
		return r.Nodes[2].State == metadata.NodeGone && r.Nodes[2].Replicas == 0 && len(r.Moves) == 0
	})
	mustClusterCLI(t, members[0], "remove", members[2].Addr()) // it still votes in the meta group
	awaitSettled(t, members[0], 1)
	wantValue(t, members[1], "k", "v")
}

func TestInvalidMembershipRequestsAreRefused(t *testing.T) {
	long.Test(t, "starts a process for each refusal")
	t.Parallel()
	first := newMember(t, nil)
	first.Start()
	wantClusterCLIError(t, first, "is the last one", "remove", first.Addr())
	wantClusterCLIError(t, first, "is the last one", "drain", first.Addr())

	wrongSecret := newMember(t, first, "--cluster-secret", "another")
	wantContains(t, wrongSecret.WantRefusal(), "the peer failed authentication")
	first.AwaitOutput(t, "a peer was refused")

	publicAdmin := newMember(t, nil, "--admin-bind", "0.0.0.0")
	wantContains(t, publicAdmin.WantRefusal(), "needs an admin-token")

	second := newMember(t, first)
	second.Start()
	third := newMember(t, first)
	third.Start()
	awaitSettled(t, first, 3)

	// A member stays in its cluster if cluster-join names another member.
	before := clusterStatus(t, second)
	second.Terminate()
	second.JoinVia(third)
	second.Start()
	awaitSettled(t, second, 3)
	if after := clusterStatus(t, second); after.ClusterID != before.ClusterID || len(after.Nodes) != len(before.Nodes) {
		t.Errorf("the status after the restart is %+v, want the same cluster and nodes as in %+v", after, before)
	}
	second.AwaitOutput(t, "already a cluster member")
	awaitSettled(t, first, 3)

	spare := newMember(t, first)
	spare.Start()
	mustClusterCLI(t, first, "add", spare.Addr())
	var holder, free string
	r := clusterStatus(t, first)
	for _, n := range r.Nodes {
		if n.Replicas > 0 {
			holder = n.Client
		} else {
			free = n.Client
		}
	}
	wantClusterCLIError(t, first, "is not a member", "move-shard", "--shard", "1", "--from", holder, "--to", "127.0.0.1:1")
	wantClusterCLIError(t, first, "has no replica", "move-shard", "--shard", "1", "--from", free, "--to", free)
	wantClusterCLIError(t, first, "already has a replica of shard 1", "move-shard", "--shard", "1", "--from", holder, "--to", holder)
	wantClusterCLIError(t, first, "there is no shard 7", "move-shard", "--shard", "7", "--from", holder, "--to", free)
	wantClusterCLIError(t, first, "2 nodes would be left", "remove", holder, free)
	wantClusterCLIError(t, first, "is not a member", "remove", "127.0.0.1:1")
	wantClusterCLIError(t, first, "invalid number of replicas 9", "replicas", "9")

	// A move to an unreachable node stays in progress until it is cancelled.
	for _, n := range []*nodes.Server{second, third, spare} {
		if n.Addr() == free {
			n.Kill()
		}
	}
	mustClusterCLI(t, first, "move-shard", "--shard", "1", "--from", holder, "--to", free)
	wantClusterCLIError(t, first, "is in progress", "move-shard", "--shard", "1", "--from", holder, "--to", free)
	moves := clusterStatus(t, first).Moves
	if len(moves) != 1 {
		t.Fatalf("the moves are %+v, want exactly one", moves)
	}
	mustClusterCLI(t, first, "cancel", "--move", strconv.FormatUint(moves[0].ID, 10))
	eventually(t, "the move is cancelled", func() bool { return len(clusterStatus(t, first).Moves) == 0 })
}

func TestLostMajority(t *testing.T) {
	long.Test(t, "waits for failovers")
	t.Parallel()
	members := startMembers(t, 3, failover)
	for i := range 100 {
		mustSet(t, members[i%3], fmt.Sprint("k", i), fmt.Sprint(i))
	}
	before := clusterStatus(t, members[0])
	survivor, lost := members[2], members[:2]
	eventually(t, "all replicas have caught up", func() bool {
		for _, g := range clusterStatus(t, members[0]).Groups {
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
		out, err := runTool(larderProgram, append([]string{"cluster", "recover", "--clone", "--dir", survivor.Dir}, flags...)...)
		if !strings.Contains(out, want) || (err == nil) != (len(flags) > 0) {
			t.Fatalf("larder cluster recover %v: got %v and %q, want %q", flags, err, out, want)
		}
	}
	for _, n := range lost {
		n.Kill()
	}
	recover("in use by another server")
	survivor.Kill()
	recover("nothing has been changed")
	recover("MAY LOSE ACKNOWLEDGED WRITES", "--accept-data-loss")
	survivor.Start()
	awaitSettled(t, survivor, 1)
	after := clusterStatus(t, survivor)
	if after.ClusterID == before.ClusterID || len(after.Nodes) != 1 || after.Epoch <= before.Epoch {
		t.Errorf("the status after recovery is %+v, want one node, a new cluster ID and a later epoch than in %+v", after, before)
	}
	for i := range 100 {
		wantValue(t, survivor, fmt.Sprint("k", i), fmt.Sprint(i))
	}
	mustSet(t, survivor, "k0", "new")

	// The lost nodes restart, but now belong to a different cluster.
	for _, n := range lost {
		n.Start()
	}
	const otherCluster = "belongs to another cluster"
	eventually(t, "both sides log that the other belongs to another cluster", func() bool {
		return strings.Contains(survivor.Output(), otherCluster) &&
			strings.Contains(lost[0].Output()+lost[1].Output(), otherCluster)
	})
	wantValue(t, survivor, "k0", "new")
	if got := len(clusterStatus(t, survivor).Nodes); got != 1 {
		t.Errorf("the recovered cluster has %d nodes, want 1", got)
	}
	// With empty directories, they can join.
	for _, n := range lost {
		n.Kill()
		if err := os.RemoveAll(n.Dir); err != nil {
			t.Fatal(err)
		}
		n.JoinVia(survivor)
		n.Start()
	}
	awaitSettled(t, survivor, 3)
	for _, n := range members {
		wantValue(t, n, "k0", "new")
	}
}

func TestMembersOverTLS(t *testing.T) {
	long.Test(t, "waits for a failover")
	t.Parallel()
	files, _ := newTLSFiles(t)
	members := startMembers(t, 3, append(files, "--tls-cluster", "yes")...)
	leader, others := awaitLeader(t, members)
	mustSet(t, others[0], "k", "v")
	leader.Kill()
	wantValue(t, others[1], "k", "v") // the new leader has the acknowledged write
	// A node without TLS cannot join, even with the cluster secret.
	plain := newMember(t, others[0])
	plain.Launch()
	eventually(t, "the node without TLS logs why it cannot join", func() bool {
		return strings.Contains(plain.Output(), "check that tls-cluster is the same")
	})
	if got := len(clusterStatus(t, others[0]).Nodes); got != 3 {
		t.Errorf("the cluster has %d nodes, want 3", got)
	}
}

// An unauthenticated peer on the cluster port receives at most a nonce, whatever it sends.
func TestClusterPortRevealsNothingWithoutAuthentication(t *testing.T) {
	t.Parallel()
	n := newMember(t, nil)
	n.Start()
	addr := net.JoinHostPort(n.Host, strconv.Itoa(n.ClusterPort))
	for _, input := range []string{"", "PING\r\n", "GET / HTTP/1.1\r\nHost: x\r\n\r\n", "\x16\x03\x01\x02\x00\x01\x00", "LRDP\x01" + strings.Repeat("x", 200)} {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = conn.Write([]byte(input)) // the server may close the connection first
		if input == "" {
			_ = conn.(*net.TCPConn).CloseWrite()
		}
		_ = conn.SetDeadline(time.Now().Add(waitTimeout))
		received := 0
		buffer := make([]byte, 1024)
		for {
			k, err := conn.Read(buffer)
			received += k
			if err != nil {
				if e, ok := err.(net.Error); ok && e.Timeout() {
					t.Errorf("%q: the connection stays open, want it closed", input)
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

// TLS clients are redirected to TLS ports, and plaintext clients to plaintext ports.
func TestRedirectionsMatchClientTransport(t *testing.T) {
	t.Parallel()
	directives, secure := newTLSFiles(t)
	directives = append(directives, "--cluster-enabled", "yes")
	tlsPorts := []string{strconv.Itoa(nodes.LocalPort(t)), strconv.Itoa(nodes.LocalPort(t))}
	first := newMember(t, nil, append(directives, "--tls-port", tlsPorts[0])...)
	first.Start()
	second := newMember(t, first, append(directives, "--tls-port", tlsPorts[1])...)
	second.Start()
	ctx := context.Background()
	for _, c := range []struct {
		client *redis.Options
		want   string
	}{
		{&redis.Options{Addr: second.Addr()}, first.Addr()},
		{&redis.Options{Addr: net.JoinHostPort("127.0.0.1", tlsPorts[1]), TLSConfig: secure}, net.JoinHostPort("127.0.0.1", tlsPorts[0])},
	} {
		c.client.MaxRetries, c.client.ReadTimeout = -1, waitTimeout
		client := redis.NewClient(c.client)
		defer client.Close()
		eventually(t, "the node redirects to the leader", func() bool {
			if fmt.Sprint(client.Get(ctx, "a").Err()) == "MOVED 15495 "+c.want {
				return true
			}
			replyText(t, first, "CLUSTER", "FAILOVER") // on a busy machine, the second node may have become the leader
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
	files, config := newTLSFiles(t)
	secure := func(seed *nodes.Server) *nodes.Server {
		n := newMember(t, seed, files...)
		n.Port = nodes.LocalPort(t)
		n.Directives = append(n.Directives, "--port", "0", "--tls-port", strconv.Itoa(n.Port))
		return n
	}
	client := func(n *nodes.Server) *redis.Client {
		c := redis.NewClient(&redis.Options{Addr: n.Addr(), MaxRetries: -1, ReadTimeout: waitTimeout, TLSConfig: config})
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	ctx := context.Background()
	var members []*nodes.Server
	for range 3 {
		var first *nodes.Server
		if len(members) > 0 {
			first = members[0]
		}
		n := secure(first)
		n.Launch()
		eventually(t, "the node answers PING", func() bool {
			if n.HasExited() {
				t.Fatalf("the node exited:\n%s", n.Output())
			}
			return client(n).Ping(ctx).Err() == nil
		})
		members = append(members, n)
	}
	eventually(t, "a write is accepted", func() bool { return client(members[2]).Set(ctx, "k", "v", 0).Err() == nil })
	eventually(t, "the key is readable", func() bool { return client(members[1]).Get(ctx, "k").Val() == "v" })
	if out, err := clusterCLI(members[0], "status"); err == nil || !strings.Contains(out, "certificate required") {
		t.Errorf("got %v and %q, want an error with %q", err, out, "certificate required")
	}
	mustClusterCLI(t, members[0], "status", "--cert", files[1], "--key", files[3])
	if out, err := clusterCLI(members[0], "status", "--cert", files[1]); err == nil || !strings.Contains(out, "--key") {
		t.Errorf("got %v and %q, want an error with %q", err, out, "--key")
	}
	plain := newMember(t, members[0])
	plain.Launch()
	eventually(t, "the node without a certificate logs why it cannot join", func() bool {
		return strings.Contains(plain.Output(), "waiting to join") && strings.Contains(plain.Output(), "certificate required")
	})
}
