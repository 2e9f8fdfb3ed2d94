package integration

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/integration/nodes"
)

// errWrongReply marks a reply that no fault can excuse, such as a value other than the one just written.
var errWrongReply = errors.New("wrong reply")

// shardedCluster is a cluster in cluster mode, together with its background writers.
type shardedCluster struct {
	*nodes.Cluster
	t      testing.TB
	client *redis.ClusterClient
	ctx    context.Context
	rng    *rand.Rand

	writers       sync.WaitGroup
	cancelWriters context.CancelFunc
	initialTerms  uint64       // the sum of all terms when the load started
	maxPause      atomic.Int64 // the longest time between two replies to one writer, in nanoseconds
	writerStates  []*writerState
}

func startSharded(t testing.TB, o nodes.Options, shards int) *shardedCluster {
	o.Binary = larderProgram
	o.Directives = append(o.Directives, "--cluster-enabled", "yes", "--shards", strconv.Itoa(shards))
	c := &shardedCluster{Cluster: nodes.Start(t, o), t: t, ctx: context.Background()}
	seed := newSeed(t)
	c.rng = rand.New(rand.NewPCG(seed, 1))
	var addrs []string
	for _, n := range c.Nodes {
		addrs = append(addrs, n.Addr())
	}
	c.client = redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrs})
	t.Cleanup(func() { _ = c.client.Close() })
	return c
}

// clusterCLI runs a larder cluster command, and retries on all nodes until it succeeds.
func (c *shardedCluster) clusterCLI(args ...string) (string, error) {
	var errs error
	for deadline := time.Now().Add(waitTimeout); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		errs = nil
		for _, n := range c.Nodes {
			out, err := c.RunCLI(waitTimeout, append(append([]string{"cluster"}, args...), "--addr", n.Addr())...)
			if err == nil {
				return out, nil
			}
			errs = errors.Join(errs, err)
		}
	}
	return "", errs
}

func (c *shardedCluster) mustClusterCLI(args ...string) string {
	c.t.Helper()
	out, err := c.clusterCLI(args...)
	if err != nil {
		c.t.Fatal(c.WithLogs(err))
	}
	return out
}

func (c *shardedCluster) status() (r status.Report) {
	c.t.Helper()
	if err := json.Unmarshal([]byte(c.mustClusterCLI("status", "--json")), &r); err != nil {
		c.t.Fatal(err)
	}
	return r
}

// awaitStatus waits until the cluster's status satisfies wanted.
func (c *shardedCluster) awaitStatus(what string, wanted func(*status.Report) bool) status.Report {
	c.t.Helper()
	for deadline := time.Now().Add(waitTimeout); ; time.Sleep(50 * time.Millisecond) {
		r := c.status()
		if wanted(&r) {
			return r
		}
		if time.Now().After(deadline) {
			c.t.Fatal(c.WithLogs(fmt.Errorf("timed out waiting until %s: %+v", what, r)))
		}
	}
}

func (c *shardedCluster) awaitSettled() status.Report {
	c.t.Helper()
	return c.awaitStatus("the cluster has settled", func(r *status.Report) bool { return r.Settled })
}

// writerState tracks one writer's data: a counter, and a set of all values that the counter has had.
type writerState struct {
	key         string
	sent, acked int // the last value sent, and the last value acknowledged
	errors      []error
}

// startWriters starts writers, which run until stopWriters is called. They record their errors for verify.
func (c *shardedCluster) startWriters(writers int) {
	c.initialTerms = c.sumOfTerms()
	ctx, stop := context.WithCancel(context.Background())
	c.cancelWriters = stop
	for i := range writers {
		w := &writerState{key: "{writer" + strconv.Itoa(i) + "}"}
		c.writerStates = append(c.writerStates, w)
		c.writers.Go(func() {
			for last := time.Now(); ctx.Err() == nil; {
				w.sent++
				err := c.write(w)
				now := time.Now()
				if err != nil {
					w.errors = append(w.errors, fmt.Errorf("%s %d after %v: %w", w.key, w.sent, now.Sub(last), err))
					time.Sleep(5 * time.Millisecond)
					continue
				}
				w.acked = w.sent
				c.maxPause.Store(max(c.maxPause.Load(), int64(now.Sub(last))))
				last = now
			}
		})
	}
	c.t.Cleanup(c.stopWriters)
}

// write performs one idempotent round of writes.
func (c *shardedCluster) write(w *writerState) error {
	n := strconv.Itoa(w.sent)
	switch w.sent % 4 {
	case 0:
		_, err := c.client.TxPipelined(c.ctx, func(p redis.Pipeliner) error {
			p.Set(c.ctx, w.key, n, time.Hour)
			p.SAdd(c.ctx, w.key+"set", n)
			return nil
		})
		return err
	case 1:
		_, err := c.client.Pipelined(c.ctx, func(p redis.Pipeliner) error {
			p.Set(c.ctx, w.key, w.sent-1, time.Hour)
			p.Set(c.ctx, w.key, n, time.Hour)
			p.SAdd(c.ctx, w.key+"set", n)
			return nil
		})
		return err
	}
	err := c.client.Set(c.ctx, w.key, n, time.Hour).Err()
	if err == nil {
		err = c.client.SAdd(c.ctx, w.key+"set", n).Err()
	}
	if err == nil {
		var got int
		if got, err = c.client.Get(c.ctx, w.key).Int(); err == nil && got != w.sent {
			err = fmt.Errorf("%w: read %d, want %d", errWrongReply, got, w.sent)
		}
	}
	return err
}

// stopWriters stops the writers.
func (c *shardedCluster) stopWriters() {
	c.cancelWriters()
	c.writers.Wait()
}

// fill writes keys that are never modified. Half of them have a TTL of one hour.
func (c *shardedCluster) fill(keys int) {
	c.t.Helper()
	c.awaitSettled()
	for from := 0; from < keys; from += 500 {
		c.retry(func() error { // leaders may still be moving
			_, err := c.client.Pipelined(c.ctx, func(p redis.Pipeliner) error {
				for i := from; i < min(keys, from+500); i++ {
					p.Set(c.ctx, "key"+strconv.Itoa(i), i, time.Duration(i%2)*time.Hour)
				}
				return nil
			})
			return err
		})
	}
}

// sumOfTerms returns the sum of all groups' terms. It grows whenever a leader changes, which a busy machine can also cause.
func (c *shardedCluster) sumOfTerms() (sum uint64) {
	r := c.awaitSettled()
	for _, g := range r.Groups {
		sum += g.Term
	}
	return sum
}

// retry calls check until it succeeds, because the client may not know a new leader yet. Retrying cannot hide lost data.
func (c *shardedCluster) retry(check func() error) {
	c.t.Helper()
	for deadline := time.Now().Add(waitTimeout); ; time.Sleep(100 * time.Millisecond) {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			c.t.Fatal(c.WithLogs(err))
		}
	}
}

// verify stops the writers, and verifies that every key exists exactly once with its value and TTL. others is the number of additional keys
// that the test has written.
func (c *shardedCluster) verify(keys, others int, faults bool) {
	c.t.Helper()
	c.stopWriters()
	if !faults && c.sumOfTerms() != c.initialTerms {
		c.t.Log("leaders changed during the test, so client errors are tolerated")
		faults = true
	}
	total := int64(keys + others)
	failed := 0
	for _, w := range c.writerStates {
		total += 2
		failed += len(w.errors)
		for _, err := range w.errors {
			if !faults || errors.Is(err, errWrongReply) {
				c.t.Error(err)
			}
		}
		c.retry(func() error {
			got, err := c.client.Get(c.ctx, w.key).Int()
			if err == nil && (got < w.acked || got > w.sent) {
				err = fmt.Errorf("%s is %d, want %d to %d", w.key, got, w.acked, w.sent)
			}
			return err
		})
		c.retry(func() error {
			size, err := c.client.SCard(c.ctx, w.key+"set").Result()
			if err == nil && (size > int64(w.sent) || size < int64(w.sent-len(w.errors))) {
				err = fmt.Errorf("%sset has %d members, want %d to %d", w.key, size, w.sent-len(w.errors), w.sent)
			}
			return err
		})
	}
	for i := range keys {
		key := "key" + strconv.Itoa(i)
		c.retry(func() error {
			got, err := c.client.Get(c.ctx, key).Int()
			if err == nil && got != i {
				err = fmt.Errorf("%s is %d, want %d", key, got, i)
			}
			return err
		})
		c.retry(func() error {
			ttl, err := c.client.TTL(c.ctx, key).Result()
			if err == nil && ttl > 50*time.Minute != (i%2 == 1) {
				err = fmt.Errorf("%s has TTL %v, want a TTL of over 50 minutes for odd keys only", key, ttl)
			}
			return err
		})
	}
	c.retry(func() error {
		c.client.ReloadState(c.ctx) // refreshes the slot map
		n, err := c.client.DBSize(c.ctx).Result()
		if err == nil && n != total {
			err = fmt.Errorf("there are %d keys, want %d", n, total)
		}
		return err
	})
	if _, err := c.AwaitSameData(); err != nil {
		c.t.Error(c.WithLogs(err))
	}
	if err := c.ExitError(); err != nil {
		c.t.Error(c.WithLogs(err))
	}
	c.t.Log("the longest pause of a writer:", time.Duration(c.maxPause.Load()), "errors:", failed)
}
