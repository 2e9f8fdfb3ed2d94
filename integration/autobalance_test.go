package integration

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// A cluster with auto-balance grows from three nodes to six, and shrinks again, while go-redis sends requests with its default
// retries in cluster mode, and without retries otherwise. The operator only starts and removes nodes.
func TestClientsSeeNoErrorsDuringAutoBalance(t *testing.T) {
	long.Test(t, "adds and removes nodes under load")
	for _, c := range []balancedCase{
		{name: "cluster mode", clusterMode: true},
		{name: "spread database"},
		{name: "full cache", clusterMode: true, cache: true},
	} {
		t.Run(c.name, c.run)
	}
}

type balancedCase struct {
	name               string
	clusterMode, cache bool
}

func (c balancedCase) directives() []string {
	directives := []string{"--auto-balance", "yes", "--auto-balance-after", "5"}
	if c.clusterMode {
		directives = append(directives, "--cluster-enabled", "yes", "--shards", "3")
	}
	if c.cache {
		directives = append(directives, "--maxdisk", "32mb", "--maxmemory-policy", "allkeys-lru", "--evict-for-replicas", "yes")
	}
	return directives
}

func (c balancedCase) run(t *testing.T) {
	members := startMembers(t, 3, c.directives()...)
	first := members[0]
	if !c.clusterMode {
		mustClusterCLI(t, first, "spread-database", "0", "--shards", "3", "--force", "--watch")
	}
	awaitShardPerNode(t, first, 3)
	load := &balancedLoad{t: t, cache: c.cache, clients: c.connect(t, members)}
	load.fill(members)
	stop := load.start()
	defer stop()

	var added []*nodes.Server
	for range 3 {
		n := newMember(t, first, c.directives()...)
		n.Start()
		added = append(added, n)
	}
	awaitShardPerNode(t, first, 6)
	if c.cache {
		load.fill(added)
	}
	load.verify("on six nodes")

	removeMembers(t, first, added)
	if !c.cache { // otherwise the shards may stay, because a merge evicts nothing
		awaitShardPerNode(t, first, 3)
	}
	load.verify("on three nodes")
}

// removeMembers removes nodes with one command, which it sends to via, and waits until they have exited.
func removeMembers(t *testing.T, via *nodes.Server, leaving []*nodes.Server) {
	t.Helper()
	cli := nodes.CLI{Program: larderProgram}
	out, err := cli.Run(3*waitTimeout, clusterArgs(via, append([]string{"remove"}, addrsOf(leaving)...))...)
	if err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}
	t.Log(out)
	for _, n := range leaving {
		_ = n.Wait(t) // its exit status is not 0
		wantContains(t, n.Output(), "was removed from the cluster")
	}
}

// Three databases return to one shard, while clients without retries use them. The command talks to one of the nodes that it removes.
func TestRemoveShrinksSixNodesToThree(t *testing.T) {
	long.Test(t, "adds and removes nodes under load")
	members := startMembers(t, 6)
	first := members[0]
	var loads []*balancedLoad
	for db := range 3 {
		load := &balancedLoad{t: t}
		for _, n := range members[:3] {
			client := redis.NewClient(&redis.Options{Addr: n.Addr(), DB: db, ReadTimeout: waitTimeout, MaxRetries: -1})
			t.Cleanup(func() { _ = client.Close() })
			load.clients = append(load.clients, client)
		}
		load.fill(members)
		if db > 0 {
			mustClusterCLI(t, first, "move-database", fmt.Sprint(db), "--to", "new", "--force", "--watch")
		}
		loads = append(loads, load)
	}
	for _, load := range loads {
		defer load.start()()
	}
	wantContains(t, mustClusterCLI(t, first, append([]string{"remove", "--dry-run"}, addrsOf(members[3:])...)...), "merge shard")
	if r := clusterStatus(t, first); slices.ContainsFunc(r.Nodes, func(n status.NodeReport) bool { return n.State != metadata.NodeUp }) {
		t.Fatalf("the dry run has changed the nodes to %+v", r.Nodes)
	}
	removeMembers(t, members[3], members[3:])
	awaitBalanced(t, first, "three nodes have one shard", func(r *status.Report) bool { return len(r.Nodes) == 3 && len(r.Groups) == 2 })
	for _, load := range loads {
		load.verify("on three nodes")
	}
}

// connect returns a cluster client, or a plain client for each member.
func (c balancedCase) connect(t *testing.T, members []*nodes.Server) (clients []redis.Cmdable) {
	if c.clusterMode {
		client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrsOf(members), ReadTimeout: waitTimeout})
		t.Cleanup(func() { _ = client.Close() })
		return []redis.Cmdable{client}
	}
	for _, n := range members {
		client := redis.NewClient(&redis.Options{Addr: n.Addr(), ReadTimeout: waitTimeout, MaxRetries: -1})
		t.Cleanup(func() { _ = client.Close() })
		clients = append(clients, client)
	}
	return clients
}

// awaitBalanced waits until the cluster has settled in a state that satisfies wanted.
func awaitBalanced(t *testing.T, n *nodes.Server, what string, wanted func(*status.Report) bool) {
	t.Helper()
	for deadline := time.Now().Add(3 * waitTimeout); ; time.Sleep(time.Second) {
		if r := clusterStatus(t, n); r.Settled && wanted(&r) {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s:\n%s\n%s", what, mustClusterCLI(t, n, "status"), mustClusterCLI(t, n, "events"))
		}
	}
}

// awaitShardPerNode waits until there are count shards with different leaders, and each node that is up has three replicas.
func awaitShardPerNode(t *testing.T, n *nodes.Server, count int) {
	t.Helper()
	isUneven := func(n status.NodeReport) bool {
		if n.State != metadata.NodeUp {
			return n.Replicas > 0
		}
		return n.Leads != 1 || n.Replicas != 3
	}
	awaitBalanced(t, n, fmt.Sprintf("%d nodes lead a shard each", count), func(r *status.Report) bool {
		return len(r.Groups)-1 == count && !slices.ContainsFunc(r.Nodes, isUneven)
	})
}

// balancedLoad writes new keys, reads earlier ones, and increments counters.
type balancedLoad struct {
	t       *testing.T
	cache   bool // keys may be evicted
	clients []redis.Cmdable

	mu      sync.Mutex
	written int // the keys below this index were acknowledged
	rounds  int64
}

func balancedKey(i int) string { return fmt.Sprint("item:", i) }

// balancedValue returns 16 KiB that do not compress.
func balancedValue(i int) string {
	value := make([]byte, 16<<10)
	random := rand.New(rand.NewPCG(uint64(i), 0))
	for at := range value {
		value[at] = byte(random.Uint32())
	}
	return string(value)
}

// fill writes some keys. A cache gets as many as make one of the members evict.
func (l *balancedLoad) fill(members []*nodes.Server) {
	evicts := func(n *nodes.Server) bool {
		return !strings.Contains(replyText(l.t, n, "INFO", "stats"), "evicted_keys:0")
	}
	eventually(l.t, "the cluster is filled", func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		_, err := l.clients[0].Pipelined(l.t.Context(), func(p redis.Pipeliner) error {
			for range 100 {
				p.Set(l.t.Context(), balancedKey(l.written), balancedValue(l.written), 0)
				l.written++
			}
			return nil
		})
		if err != nil {
			l.t.Fatalf("after %d keys: %v", l.written, err)
		}
		return l.written >= 300 && (!l.cache || slices.ContainsFunc(members, evicts))
	})
}

// start sends rounds of requests until stop is called, or one fails.
func (l *balancedLoad) start() (stop func()) {
	done := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for ticks := time.Tick(100 * time.Millisecond); ; {
			select {
			case <-done:
				return
			case <-ticks:
			}
			if err := l.round(l.t.Context()); err != nil {
				l.t.Errorf("a request failed at %s: %v", time.Now().Format(time.StampMilli), err)
				return
			}
		}
	})
	return func() {
		close(done)
		running.Wait()
	}
}

func (l *balancedLoad) round(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	client := l.clients[int(l.rounds)%len(l.clients)]
	if err := client.Set(ctx, balancedKey(l.written), balancedValue(l.written), 0).Err(); err != nil {
		return fmt.Errorf("SET: %w", err)
	}
	l.written++
	l.rounds++
	counts, err := client.Pipelined(ctx, func(p redis.Pipeliner) error {
		for i := range 6 {
			p.Incr(ctx, fmt.Sprint("counter:", i))
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("INCR: %w", err)
	}
	for _, count := range counts {
		if !l.cache && count.(*redis.IntCmd).Val() != l.rounds {
			return fmt.Errorf("%v, want %d", count, l.rounds)
		}
	}
	return l.read(ctx, client, rand.IntN(l.written))
}

func (l *balancedLoad) read(ctx context.Context, client redis.Cmdable, i int) error {
	switch value, err := client.Get(ctx, balancedKey(i)).Result(); {
	case l.cache && errors.Is(err, redis.Nil):
	case err != nil:
		return fmt.Errorf("GET %s: %w", balancedKey(i), err)
	case value != balancedValue(i):
		return fmt.Errorf("%s has a wrong value of %d bytes", balancedKey(i), len(value))
	}
	return nil
}

// verify reads all acknowledged keys.
func (l *balancedLoad) verify(when string) {
	l.t.Helper()
	l.mu.Lock()
	written, rounds := l.written, l.rounds
	l.mu.Unlock()
	for i := range written {
		if err := l.read(l.t.Context(), l.clients[i%len(l.clients)], i); err != nil {
			l.t.Fatalf("%s: %v", when, err)
		}
	}
	l.t.Logf("%s: %d keys after %d rounds", when, written, rounds)
}
