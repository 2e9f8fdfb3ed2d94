package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// kvClient adapts a client library that follows failovers automatically.
type kvClient struct {
	name string
	set  func(key, value string) error
	get  func(key string) (string, error)
}

// clientWorker writes keys through one client, and records the acknowledged ones.
type clientWorker struct {
	kvClient
	acked       atomic.Int64 // the number of acknowledged writes
	streak      atomic.Int64 // consecutive acknowledged writes
	failed      atomic.Int64
	mu          sync.Mutex
	keys        []string
	errorCounts map[string]int // counts by error text
}

func (w *clientWorker) run(stop <-chan struct{}) {
	for i := 0; ; i++ {
		select {
		case <-stop:
			return
		default:
		}
		key := fmt.Sprint(w.name, ":", i)
		err := w.set(key, key)
		w.mu.Lock()
		if err == nil {
			w.keys = append(w.keys, key)
			w.acked.Add(1)
			w.streak.Add(1)
		} else {
			w.streak.Store(0)
			w.errorCounts[err.Error()]++
			w.failed.Add(1)
		}
		w.mu.Unlock()
	}
}

// isFailoverError reports whether an error is acceptable during a failover: the node is down, there is no leader yet, or the write's outcome is
// unknown. A client that exhausts its retries on a dead node returns the last redirection.
func isFailoverError(text string) bool {
	if strings.Contains(text, errWrongReply.Error()) {
		return false
	}
	for _, s := range []string{"INDETERMINATE ", "CLUSTERDOWN ", "MOVED ", io.EOF.Error(), "connection refused", "connection reset", "broken pipe", "timeout", "closed"} {
		if strings.Contains(text, s) {
			return true
		}
	}
	return false
}

// workerGroup is a group of running client workers.
type workerGroup struct {
	t       *testing.T
	workers []*clientWorker
	stop    chan struct{}
	running sync.WaitGroup
}

func startClientWorkers(t *testing.T, clients ...kvClient) *workerGroup {
	s := &workerGroup{t: t, stop: make(chan struct{})}
	for _, k := range clients {
		w := &clientWorker{kvClient: k, errorCounts: map[string]int{}}
		s.workers = append(s.workers, w)
		s.running.Go(func() { w.run(s.stop) })
	}
	t.Cleanup(s.stopWorkers)
	return s
}

// awaitWrites waits until each client has made 40 consecutive successful writes, which very likely cover all shards.
func (s *workerGroup) awaitWrites(when string) {
	s.t.Helper()
	for _, w := range s.workers {
		w.streak.Store(0)
		eventually(s.t, w.name+" writes "+when, func() bool { return w.streak.Load() >= 40 })
	}
}

// stopWorkers stops the clients.
func (s *workerGroup) stopWorkers() {
	select {
	case <-s.stop:
	default:
		close(s.stop)
	}
	s.running.Wait()
}

// verify stops the clients. It fails the test if a client got an error that allowed rejects, or if an acknowledged write is lost.
func (s *workerGroup) verify(allowed func(text string) bool) {
	s.t.Helper()
	s.stopWorkers()
	for _, w := range s.workers {
		s.t.Logf("%s: %d writes were acknowledged, %d failed: %v", w.name, w.acked.Load(), w.failed.Load(), w.errorCounts)
		for text := range w.errorCounts {
			if !allowed(text) {
				s.t.Errorf("%s got the unexpected error %q", w.name, text)
			}
		}
		for _, key := range w.keys {
			var v string
			var err error
			eventually(s.t, w.name+" gets a reply", func() bool {
				v, err = w.get(key)
				return err == nil || !isFailoverError(err.Error())
			})
			if err != nil || v != key {
				s.t.Fatalf("%s: the acknowledged key %s has the value %q (%v), want its own name", w.name, key, v, err)
			}
		}
	}
}

// runThroughFailovers kills and restarts leaders while the clients write. The clients must keep making progress, and no acknowledged write may
// be lost.
func runThroughFailovers(t *testing.T, members []*nodes.Server, clients ...kvClient) {
	workers := startClientWorkers(t, clients...)
	workers.awaitWrites("initially")
	for range 2 {
		leader, others := awaitLeader(t, members)
		leader.Kill()
		workers.awaitWrites("after the leader was killed")
		leader.Start()
		awaitSettled(t, others[0], 3)
		workers.awaitWrites("after the old leader restarted")
	}
	workers.verify(isFailoverError)
}

// adaptGoRedis adapts a go-redis client of any mode.
func adaptGoRedis(t *testing.T, name string, c redis.UniversalClient) kvClient {
	t.Cleanup(func() { _ = c.Close() })
	ctx := context.Background()
	return kvClient{
		name: name,
		set:  func(key, value string) error { return c.Set(ctx, key, value, 0).Err() },
		get:  func(key string) (string, error) { return c.Get(ctx, key).Result() },
	}
}

// newRueidisClient adapts a rueidis client, which caches its reads until they are invalidated.
func newRueidisClient(t *testing.T, o rueidis.ClientOption) kvClient {
	t.Helper()
	c, err := rueidis.NewClient(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	ctx := context.Background()
	return kvClient{
		name: "rueidis",
		set:  func(key, value string) error { return c.Do(ctx, c.B().Set().Key(key).Value(value).Build()).Error() },
		get: func(key string) (string, error) {
			return c.DoCache(ctx, c.B().Get().Key(key).Cache(), time.Hour).ToString()
		},
	}
}

// slotMapReloadInterval is the interval at which go-redis reloads its slot map. It does not reload when a node is unreachable, and by default would keep
// dialing a dead node for a minute.
const slotMapReloadInterval = time.Second

func clusterClients(t *testing.T, members []*nodes.Server) []kvClient {
	t.Helper()
	return append(startIoredis(t, "cluster", members), newStrictClient(t, members),
		adaptGoRedis(t, "go-redis", redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrsOf(members), ClusterStateReloadInterval: slotMapReloadInterval})),
		newRueidisClient(t, rueidis.ClientOption{InitAddress: addrsOf(members)}))
}

func TestClusterClientsThroughFailovers(t *testing.T) {
	long.Test(t, "waits for failovers")
	t.Parallel()
	members := startMembers(t, 3, failover, "--cluster-enabled", "yes", "--shards", "3")
	runThroughFailovers(t, members, clusterClients(t, members)...)
}

func TestSentinelClientsThroughFailovers(t *testing.T) {
	long.Test(t, "waits for failovers")
	t.Parallel()
	members := startMembers(t, 3, failover)
	runThroughFailovers(t, members, append(startIoredis(t, "sentinel", members),
		adaptGoRedis(t, "go-redis", redis.NewFailoverClient(&redis.FailoverOptions{MasterName: "mymaster", SentinelAddrs: addrsOf(members)})),
		newRueidisClient(t, rueidis.ClientOption{InitAddress: addrsOf(members), Sentinel: rueidis.SentinelOption{MasterSet: "mymaster"}}))...)
}

// Slots migrate back and forth under clients of every kind, which must see no errors.
func TestClusterClientsThroughMigrations(t *testing.T) {
	long.Test(t, "moves slots or replicas of a cluster under load for many seconds")
	t.Parallel()
	members := startMembers(t, 3, "--cluster-enabled", "yes", "--shards", "3")
	terms := func() (sum uint64) {
		for _, g := range clusterStatus(t, members[0]).Groups {
			sum += g.Term
		}
		return sum
	}
	before := terms()
	workers := startClientWorkers(t, clusterClients(t, members)...)
	workers.awaitWrites("initially")
	wantClusterCLIError(t, members[0], "no shard 9", "migrate-slots", "--from", "1", "--to", "9", "--slots", "0-9")
	wantClusterCLIError(t, members[0], "does not own the slots", "migrate-slots", "--from", "1", "--to", "2", "--slots", "16000")
	for _, move := range [][3]string{{"1", "2", "0-5000"}, {"2", "3", "0-5000,5461-9000"}, {"3", "1", "0-5000,10923-16383"}} {
		mustClusterCLI(t, members[0], "migrate-slots", "--from", move[0], "--to", move[1], "--slots", move[2], "--watch")
		workers.awaitWrites("after a migration")
	}
	workers.verify(func(text string) bool { return terms() != before && isFailoverError(text) })
}

// With linearizable-replica-reads no, a READONLY connection reads from its own node, also when nodes forward commands.
func TestReadOnlyReadsFromLocalReplica(t *testing.T) {
	long.Test(t, "waits for failovers")
	t.Parallel()
	members := startMembers(t, 3, failover)
	leader, others := awaitLeader(t, members)
	ctx := context.Background()
	mustSet(t, leader, "k", "v")
	replica := newClient(t, others[0]).Conn()
	defer replica.Close()
	if err := replica.ConfigSet(ctx, "linearizable-replica-reads", "no").Err(); err != nil {
		t.Fatal(err)
	}
	if err := replica.ReadOnly(ctx).Err(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the replica has the key", func() bool {
		v, err := replica.Get(ctx, "k").Result()
		return err == nil && v == "v"
	})
	eventually(t, "a write is still forwarded to the leader", func() bool { return replica.Set(ctx, "own", "v", 0).Err() == nil })
	// Kill all other nodes, so that reads cannot be forwarded.
	leader.Kill()
	others[1].Kill()
	if v, err := replica.Get(ctx, "k").Result(); v != "v" {
		t.Errorf("GET after READONLY returned %q, %v, want v", v, err)
	}
	if err := replica.ReadWrite(ctx).Err(); err != nil {
		t.Fatal(err)
	}
	if _, err := replica.Get(ctx, "k").Result(); err == nil || errors.Is(err, redis.Nil) {
		t.Errorf("GET after READWRITE returned %v without a quorum, want an error", err)
	}
}
