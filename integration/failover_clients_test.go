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

	"github.com/larder-db/larder/internal/test/long"
)

// keeper is a client library that follows failovers automatically.
type keeper struct {
	name string
	set  func(key, value string) error
	get  func(key string) (string, error)
}

// clientWorker writes keys through one client, and records the acknowledged ones.
type clientWorker struct {
	keeper
	acked  atomic.Int64 // the number of acknowledged writes
	streak atomic.Int64 // consecutive acknowledged writes
	failed atomic.Int64
	mu     sync.Mutex
	keys   []string
	faults map[string]int // counts by error text
}

func (u *clientWorker) run(stop <-chan struct{}) {
	for i := 0; ; i++ {
		select {
		case <-stop:
			return
		default:
		}
		key := fmt.Sprint(u.name, ":", i)
		err := u.set(key, key)
		u.mu.Lock()
		if err == nil {
			u.keys = append(u.keys, key)
			u.acked.Add(1)
			u.streak.Add(1)
		} else {
			u.streak.Store(0)
			u.faults[err.Error()]++
			u.failed.Add(1)
		}
		u.mu.Unlock()
	}
}

// isFailover reports whether an error is acceptable during a failover: the node is down, there is no leader yet, or the write's outcome is
// unknown. A client that exhausts its retries on a dead node returns the last redirection.
func isFailover(text string) bool {
	if strings.Contains(text, errWrong.Error()) {
		return false
	}
	for _, s := range []string{"INDETERMINATE ", "CLUSTERDOWN ", "MOVED ", io.EOF.Error(), "connection refused", "connection reset", "broken pipe", "timeout", "closed"} {
		if strings.Contains(text, s) {
			return true
		}
	}
	return false
}

// shift is a group of running client workers.
type shift struct {
	t       *testing.T
	all     []*clientWorker
	stop    chan struct{}
	running sync.WaitGroup
}

func atWork(t *testing.T, clients ...keeper) *shift {
	s := &shift{t: t, stop: make(chan struct{})}
	for _, k := range clients {
		u := &clientWorker{keeper: k, faults: map[string]int{}}
		s.all = append(s.all, u)
		s.running.Go(func() { u.run(s.stop) })
	}
	t.Cleanup(s.end)
	return s
}

// more waits until each client has made 40 consecutive successful writes, which very likely cover all shards.
func (s *shift) more(when string) {
	s.t.Helper()
	for _, u := range s.all {
		u.streak.Store(0)
		eventually(s.t, u.name+" writes "+when, func() bool { return u.streak.Load() >= 40 })
	}
}

// end stops the clients.
func (s *shift) end() {
	select {
	case <-s.stop:
	default:
		close(s.stop)
	}
	s.running.Wait()
}

// check stops the clients. It fails the test if a client got an error that allowed rejects, or if an acknowledged write is lost.
func (s *shift) check(allowed func(text string) bool) {
	s.t.Helper()
	s.end()
	for _, u := range s.all {
		s.t.Logf("%s: %d writes were acknowledged, %d failed: %v", u.name, u.acked.Load(), u.failed.Load(), u.faults)
		for text := range u.faults {
			if !allowed(text) {
				s.t.Errorf("%s got the unexpected error %q", u.name, text)
			}
		}
		for _, key := range u.keys {
			var v string
			var err error
			eventually(s.t, u.name+" gets a reply", func() bool {
				v, err = u.get(key)
				return err == nil || !isFailover(err.Error())
			})
			if err != nil || v != key {
				s.t.Fatalf("%s: the acknowledged key %s has the value %q (%v), want its own name", u.name, key, v, err)
			}
		}
	}
}

// throughFailovers kills and restarts leaders while the clients write. The clients must keep making progress, and no acknowledged write may
// be lost.
func throughFailovers(t *testing.T, nodes []*server, clients ...keeper) {
	all := atWork(t, clients...)
	all.more("initially")
	for range 2 {
		leader, others := leaderOf(t, nodes)
		leader.kill()
		all.more("after the leader was killed")
		leader.restart()
		settle(t, others[0], 3)
		all.more("after the old leader restarted")
	}
	all.check(func(text string) bool { return isFailover(text) })
}

// ofGoRedis adapts a go-redis client of any mode.
func ofGoRedis(t *testing.T, name string, c redis.UniversalClient) keeper {
	t.Cleanup(func() { _ = c.Close() })
	ctx := context.Background()
	return keeper{
		name: name,
		set:  func(key, value string) error { return c.Set(ctx, key, value, 0).Err() },
		get:  func(key string) (string, error) { return c.Get(ctx, key).Result() },
	}
}

func addrsOf(nodes []*server) (list []string) {
	for _, n := range nodes {
		list = append(list, n.addr())
	}
	return list
}

// ofRueidis adapts a rueidis client, which caches its reads until they are invalidated.
func ofRueidis(t *testing.T, o rueidis.ClientOption) keeper {
	t.Helper()
	c, err := rueidis.NewClient(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	ctx := context.Background()
	return keeper{
		name: "rueidis",
		set:  func(key, value string) error { return c.Do(ctx, c.B().Set().Key(key).Value(value).Build()).Error() },
		get: func(key string) (string, error) {
			return c.DoCache(ctx, c.B().Get().Key(key).Cache(), time.Hour).ToString()
		},
	}
}

// mapAge is the interval at which go-redis reloads its slot map. It does not reload when a node is unreachable, and by default would keep
// dialing a dead node for a minute.
const mapAge = time.Second

func clusterClients(t *testing.T, nodes []*server) []keeper {
	t.Helper()
	return append(ofIoredis(t, "cluster", nodes), ofRules(t, nodes),
		ofGoRedis(t, "go-redis", redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrsOf(nodes), ClusterStateReloadInterval: mapAge})),
		ofRueidis(t, rueidis.ClientOption{InitAddress: addrsOf(nodes)}))
}

func TestClusterClientsThroughFailovers(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	t.Parallel()
	nodes := startMembers(t, 3, failover, "--cluster-enabled", "yes", "--shards", "3")
	throughFailovers(t, nodes, clusterClients(t, nodes)...)
}

func TestSentinelClientsThroughFailovers(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	t.Parallel()
	nodes := startMembers(t, 3, failover)
	throughFailovers(t, nodes, append(ofIoredis(t, "sentinel", nodes),
		ofGoRedis(t, "go-redis", redis.NewFailoverClient(&redis.FailoverOptions{MasterName: "mymaster", SentinelAddrs: addrsOf(nodes)})),
		ofRueidis(t, rueidis.ClientOption{InitAddress: addrsOf(nodes), Sentinel: rueidis.SentinelOption{MasterSet: "mymaster"}}))...)
}

// Slots migrate back and forth under clients of every kind, which must see no errors.
func TestClusterClientsThroughMigrations(t *testing.T) {
	long.Test(t, "moves slots or replicas of a cluster under load for many seconds")
	t.Parallel()
	nodes := startMembers(t, 3, "--cluster-enabled", "yes", "--shards", "3")
	terms := func() (sum uint64) {
		for _, g := range status(t, nodes[0]).Groups {
			sum += g.Term
		}
		return sum
	}
	before := terms()
	all := atWork(t, clusterClients(t, nodes)...)
	all.more("initially")
	refusedBy(t, nodes[0], "no shard 9", "migrate-slots", "--from", "1", "--to", "9", "--slots", "0-9")
	refusedBy(t, nodes[0], "does not own the slots", "migrate-slots", "--from", "1", "--to", "2", "--slots", "16000")
	for _, move := range [][3]string{{"1", "2", "0-5000"}, {"2", "3", "0-5000,5461-9000"}, {"3", "1", "0-5000,10923-16383"}} {
		mustCluster(t, nodes[0], "migrate-slots", "--from", move[0], "--to", move[1], "--slots", move[2], "--watch")
		all.more("after a migration")
	}
	all.check(func(text string) bool { return terms() != before && isFailover(text) })
}

// After READONLY, a connection reads from its own node, which may be stale. This also applies when nodes forward commands.
func TestReadOnlyReadsFromLocalReplica(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	t.Parallel()
	nodes := startMembers(t, 3, failover)
	leader, others := leaderOf(t, nodes)
	ctx := context.Background()
	tell(t, leader, "k", "v")
	replica := clientOf(t, others[0]).Conn()
	defer replica.Close()
	if err := replica.ReadOnly(ctx).Err(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the replica has the key", func() bool {
		v, err := replica.Get(ctx, "k").Result()
		return err == nil && v == "v"
	})
	eventually(t, "a write is still forwarded to the leader", func() bool { return replica.Set(ctx, "own", "v", 0).Err() == nil })
	// Kill all other nodes, so that reads cannot be forwarded.
	leader.kill()
	others[1].kill()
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
