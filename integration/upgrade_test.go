package integration

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/node"
)

// startReleasedCluster starts three nodes of a release.
func startReleasedCluster(t *testing.T, commit string, directives ...string) []*nodes.Server {
	t.Helper()
	return formCluster(t, newMembers(t, nodes.BuildRelease(t, commit), 3, directives...))
}

// upgradeWriter sends numbered transactions through one node, and records which of them were acknowledged.
type upgradeWriter struct {
	prefix string
	client *redis.Client
	acked  []int        // read only after run has returned
	count  atomic.Int64 // len(acked)
}

// upgradeValue is the value of transaction n. Many values are large enough for value files.
func upgradeValue(n int) string { return strings.Repeat(strconv.Itoa(n)+",", 1+n%200) }

// run writes until ctx is cancelled. Errors are expected while a node restarts, and no transaction is retried.
func (w *upgradeWriter) run(ctx context.Context) {
	for n := 0; ctx.Err() == nil; n++ {
		id := strconv.Itoa(n)
		_, err := w.client.TxPipelined(context.Background(), func(tx redis.Pipeliner) error {
			tx.RPush(ctx, w.prefix+"list", id)
			tx.Incr(ctx, w.prefix+"counter")
			tx.Set(ctx, w.prefix+id, upgradeValue(n), time.Hour)
			tx.HSet(ctx, w.prefix+"hash", id, id)
			tx.ZAdd(ctx, w.prefix+"zset", redis.Z{Score: float64(n), Member: id})
			tx.XAdd(ctx, &redis.XAddArgs{Stream: w.prefix + "stream", Values: []string{"n", id}})
			tx.Eval(ctx, "return redis.call('SADD', KEYS[1], ARGV[1])", []string{w.prefix + "set"}, id)
			return nil
		})
		if err == nil {
			w.acked = append(w.acked, n)
			w.count.Add(1)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// verify checks that every acknowledged transaction was applied, and that none was applied twice, in part or out of order.
func (w *upgradeWriter) verify(t *testing.T, c *redis.Client) {
	t.Helper()
	ctx := t.Context()
	var applied []int
	if err := c.LRange(ctx, w.prefix+"list", 0, -1).ScanSlice(&applied); err != nil {
		t.Fatal(err)
	}
	for i := 1; i < len(applied); i++ {
		if applied[i] <= applied[i-1] {
			t.Fatalf("%s transaction %d was applied after %d", w.prefix, applied[i], applied[i-1])
		}
	}
	for _, n := range w.acked {
		if _, found := slices.BinarySearch(applied, n); !found {
			t.Fatalf("%s transaction %d was acknowledged and is lost", w.prefix, n)
		}
	}
	for command, key := range map[string]string{"GET": "counter", "HLEN": "hash", "ZCARD": "zset", "XLEN": "stream", "SCARD": "set"} {
		if got, err := c.Do(ctx, command, w.prefix+key).Int(); err != nil || got != len(applied) {
			t.Errorf("%s %s%s = %d, %v; want %d", command, w.prefix, key, got, err, len(applied))
		}
	}
	for _, n := range applied {
		if got, err := c.Get(ctx, w.prefix+strconv.Itoa(n)).Result(); err != nil || got != upgradeValue(n) {
			t.Fatalf("GET %s%d = %q, %v; want %q", w.prefix, n, got, err, upgradeValue(n))
		}
	}
}

// upgradeLoad is an upgradeWriter for each node.
type upgradeLoad struct {
	t       *testing.T
	writers []*upgradeWriter
	stop    func() // returns when the writers have ended
}

// startUpgradeLoad starts writers whose keys begin with prefix.
func startUpgradeLoad(t *testing.T, prefix string, members []*nodes.Server) *upgradeLoad {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	l := &upgradeLoad{t: t, stop: func() { cancel(); running.Wait() }}
	t.Cleanup(l.stop)
	for i, m := range members {
		w := &upgradeWriter{prefix: fmt.Sprintf("%s:%d:", prefix, i), client: newClient(t, m)}
		l.writers = append(l.writers, w)
		running.Go(func() { w.run(ctx) })
	}
	return l
}

// await waits until each writer has made progress.
func (l *upgradeLoad) await() {
	l.t.Helper()
	for _, w := range l.writers {
		target := w.count.Load() + 20
		eventually(l.t, w.prefix+" makes progress", func() bool { return w.count.Load() >= target })
	}
}

// verify checks the transactions of the stopped writers through a node.
func (l *upgradeLoad) verify(via *nodes.Server) {
	l.t.Helper()
	for _, w := range l.writers {
		w.verify(l.t, newClient(l.t, via))
	}
}

// TestRollingUpgrade upgrades a three-node cluster from the last release, one node at a time, while clients write through
// every node. In each mixed state every node leads once, so both versions replicate to and forward to each other.
func TestRollingUpgrade(t *testing.T) {
	long.Test(t, "builds the last release and restarts every node of a cluster")
	members := startReleasedCluster(t, nodes.LastRelease, "--checkpoint-log-bytes", "1mb")

	load := startUpgradeLoad(t, "writer", members)
	load.await()
	for i, m := range members {
		m.Terminate()
		m.Program = larderProgram
		m.Start()
		awaitSettled(t, m, 3)
		awaitUpgraded(t, m, i+1)
		if err := newClient(t, m).Do(t.Context(), "ACL", "SETUSER", "bound", "db=1").Err(); err != nil {
			t.Errorf("binding a user after the upgrade of %d nodes: %v", i+1, err)
		}
		for _, leader := range members {
			transferLeadership(t, members, leader)
			load.await()
			checkReadsSeeWrites(t, members)
		}
	}
	mustCreateNumbered(t, newClient(t, members[0]))
	mustClusterCLI(t, members[0], "finalize")
	load.await()
	load.stop()

	// Each node serves the reads once, as the leader, so the data of every replica is checked.
	for _, leader := range members {
		transferLeadership(t, members, leader)
		load.verify(leader)
	}
	awaitSameDigests(t, members)
}

// checkReadsSeeWrites checks that a read through each member sees the write that each member has just acknowledged.
func checkReadsSeeWrites(t *testing.T, members []*nodes.Server) {
	t.Helper()
	var clients []*redis.Client
	for _, m := range members {
		clients = append(clients, newClient(t, m))
	}
	for i := range 10 * len(clients) * len(clients) {
		writer, reader := i%len(clients), i/len(clients)%len(clients)
		want, err := clients[writer].Incr(t.Context(), "latest").Result()
		if err != nil {
			t.Fatal(err)
		}
		if got, err := clients[reader].Get(t.Context(), "latest").Int64(); err != nil || got != want {
			t.Fatalf("GET through node %d after INCR through node %d = %d, %v; want %d", reader, writer, got, err, want)
		}
	}
}

// awaitSameDigests waits until the replicas on all members have the same data.
func awaitSameDigests(t *testing.T, members []*nodes.Server) {
	t.Helper()
	eventually(t, "all replicas have the same digest", func() bool {
		var digests []string
		for _, m := range members {
			digests = append(digests, replyText(t, m, "DEBUG", "LARDER-DIGESTS"))
		}
		return len(slices.Compact(digests)) == 1 && !strings.HasPrefix(digests[0], "-")
	})
}

// TestRollingUpgradeCopiesReplicas moves a shard's only replica between nodes of both versions, which copy it as files.
func TestRollingUpgradeCopiesReplicas(t *testing.T) {
	long.Test(t, "builds the last release, and copies a store four times")
	members := newMembers(t, nodes.BuildRelease(t, nodes.LastRelease), 3, "--replicas", "1")
	nodes.FormCluster(members)
	for i, m := range members[1:] {
		awaitSettled(t, members[0], 1)
		m.Terminate()
		m.Program = larderProgram
		m.Start()
		awaitUpgraded(t, m, i+1)
	}
	from := members[0]
	values, w := make([]string, 160), connect(t, from)
	for i := range values { // a smaller store would never be sent as files
		value := make([]byte, 256<<10)
		rand.Read(value)
		values[i] = string(value)
		w.want(t, "+OK\r\n", "SET", strconv.Itoa(i), values[i])
	}
	w.save(t) // truncates the log

	for _, to := range []*nodes.Server{members[1], members[2], members[1], members[0]} {
		logged := len(to.Output())
		mustClusterCLI(t, members[1], "move-shard", "--shard", "1", "--from", from.Addr(), "--to", to.Addr())
		awaitSettled(t, members[1], 1)
		eventually(t, "a snapshot is installed", func() bool {
			return strings.Contains(to.Output()[logged:], `a snapshot has been installed" shard=1`)
		})
		if !strings.Contains(to.Output()[logged:], "as=files") {
			t.Fatalf("%s installed a snapshot from %s as a stream, want files:\n%s", to.Addr(), from.Addr(), to.Output()[logged:])
		}
		c := newClient(t, to)
		for i, want := range values {
			if got, err := c.Get(t.Context(), strconv.Itoa(i)).Result(); err != nil || got != want {
				t.Fatalf("GET %d on %s = %s, %v; want %s", i, to.Addr(), shorten(got), err, shorten(want))
			}
		}
		eventually(t, "the previous replica is deleted", func() bool {
			_, err := os.Stat(filepath.Join(from.Dir, datadir.ShardName(1)))
			return errors.Is(err, os.ErrNotExist)
		})
		from = to
	}
}

// awaitUpgraded waits until the cluster status shows the given number of upgraded nodes.
func awaitUpgraded(t *testing.T, via *nodes.Server, upgraded int) {
	t.Helper()
	eventually(t, fmt.Sprintf("%d nodes report release %s", upgraded, node.Version), func() bool {
		return upgraded == len(slices.DeleteFunc(clusterStatus(t, via).Nodes, func(n status.NodeReport) bool {
			return n.Release != node.Version || n.FeatureLevel < metadata.MinLevel
		}))
	})
}

// transferLeadership makes target the leader of the cluster's only shard.
func transferLeadership(t *testing.T, members []*nodes.Server, target *nodes.Server) {
	t.Helper()
	clients := map[*nodes.Server]*redis.Client{}
	for _, m := range members {
		clients[m] = newClient(t, m)
	}
	leads := func(m *nodes.Server) bool {
		role, err := clients[m].Do(t.Context(), "ROLE").Slice()
		return err == nil && role[0] == "master"
	}
	eventually(t, target.Addr()+" leads", func() bool {
		for _, m := range members {
			if m != target && leads(m) {
				_ = clients[m].Do(t.Context(), "FAILOVER", "TO", "127.0.0.1", target.Port).Err() // retried until it has an effect
				return false
			}
		}
		return leads(target)
	})
}
