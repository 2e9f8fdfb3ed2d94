package integration

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// oomDetector is a hook that fails the test if a command is refused for lack of space.
type oomDetector struct{ t *testing.T }

func (oomDetector) DialHook(next redis.DialHook) redis.DialHook { return next }

func (oomDetector) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (d oomDetector) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		err := next(ctx, cmd)
		if err != nil && strings.Contains(err.Error(), "OOM") {
			d.t.Errorf("%s: %v", cmd.Name(), err)
		}
		return err
	}
}

// jobQueue is a reliable queue of lists. A job stays in the list "active" until its result is in the hash "results". All steps
// can be repeated after an error.
type jobQueue struct {
	t      *testing.T
	ctx    context.Context
	client *redis.Client
}

func (q jobQueue) enqueue(id string) error {
	return retryUntilSuccess(q.ctx, func() error { return q.client.LPush(q.ctx, "waiting", id).Err() })
}

// processNext completes the active job, or else waits briefly for another to become active.
func (q jobQueue) processNext() error {
	id, err := q.client.LIndex(q.ctx, "active", 0).Result()
	if errors.Is(err, redis.Nil) {
		return q.client.BLMove(q.ctx, "waiting", "active", "RIGHT", "LEFT", time.Second).Err()
	}
	if err != nil {
		return err
	}
	if err := q.client.HSet(q.ctx, "results", id, "done: "+id).Err(); err != nil {
		return err
	}
	return q.client.LRem(q.ctx, "active", 1, id).Err()
}

// startWorker processes jobs until stop is called.
func (q jobQueue) startWorker() (stop func()) {
	running, cancel := context.WithCancel(q.ctx)
	var worker sync.WaitGroup
	worker.Go(func() {
		for running.Err() == nil {
			_ = retryUntilSuccess(running, q.processNext) // fails only once it is stopped
		}
	})
	return func() { cancel(); worker.Wait() }
}

func (q jobQueue) awaitResult(id string) {
	q.t.Helper()
	eventually(q.t, "the job "+id+" is done", func() bool { return q.client.HGet(q.ctx, "results", id).Val() == "done: "+id })
}

// A cache receives ten times its limit beside a job queue and sessions, through a failover and a restart.
func TestCacheBesideQueueAndSessions(t *testing.T) {
	long.Test(t, "writes 160 MB to three nodes, and kills the leader")
	t.Parallel()
	const limit, valueSize, batch = 16 << 20, 1000, 50
	members := startMembers(t, 3, failover, "--maxmemory", "32mb", "--maxmemory-policy", "allkeys-lru")
	ctx, cancel := context.WithTimeout(context.Background(), 4*waitTimeout)
	defer cancel()
	var clients [3]*redis.Client
	for db := range clients {
		clients[db] = redis.NewFailoverClient(&redis.FailoverOptions{MasterName: "mymaster", SentinelAddrs: addrsOf(members), DB: db,
			DialerRetries: 1, DialTimeout: time.Second, ReadTimeout: waitTimeout})
		clients[db].AddHook(oomDetector{t})
		t.Cleanup(func() { _ = clients[db].Close() })
	}
	cache, queue, sessions := clients[0], clients[1], clients[2]
	must := func(do func() error) {
		t.Helper()
		if err := retryUntilSuccess(ctx, do); err != nil {
			t.Fatal(err)
		}
	}
	must(func() error { return cache.Do(ctx, "DB.CONFIG", 0, "MAXBYTES", limit).Err() })
	must(func() error { return cache.Do(ctx, "DB.CONFIG", 1, "POLICY", "noeviction").Err() })
	must(func() error { return cache.Do(ctx, "DB.CONFIG", 2, "POLICY", "noeviction").Err() })

	work := jobQueue{t, ctx, queue}
	stopWorker := work.startWorker()
	defer stopWorker()
	var jobs int
	var stop atomic.Bool
	var producer sync.WaitGroup
	producer.Go(func() {
		for ; !stop.Load(); jobs++ {
			id := fmt.Sprint("job", jobs)
			err := work.enqueue(id)
			if err == nil {
				err = retryUntilSuccess(ctx, func() error { return sessions.Set(ctx, id, "session", time.Hour).Err() })
			}
			if err != nil {
				t.Error(id, ": ", err)
				return
			}
		}
	})
	stopProducer := func() { stop.Store(true); producer.Wait() }
	defer stopProducer()

	size := regexp.MustCompile(`dbstat_0:keys=\d+,bytes=(\d+),estimated=0`)
	lowest, highest := 2*limit, 0
	var killed *nodes.Server
	for written, rounds := 0, 10*limit/valueSize/batch; written < rounds; written++ {
		var pairs []any
		for i := range batch {
			pairs = append(pairs, fmt.Sprint("page:", written*batch+i), strings.Repeat("v", valueSize))
		}
		must(func() error { return cache.MSet(ctx, pairs...).Err() })
		switch written {
		case rounds / 3:
			killed, _ = awaitLeader(t, members)
			killed.Kill()
		case rounds / 2:
			killed.Start()
		}
		if written > rounds/8 && written%10 == 0 {
			if found := size.FindStringSubmatch(cache.Info(ctx, "dbstats").Val()); found != nil {
				bytes, _ := strconv.Atoi(found[1]) // the pattern admits only digits
				lowest, highest = min(lowest, bytes), max(highest, bytes)
			}
		}
	}
	stopProducer()
	t.Logf("the cache had %.3f to %.3f of its limit, beside %d jobs", float64(lowest)/limit, float64(highest)/limit, jobs)
	if lowest < limit*85/100 || highest > limit*105/100 || highest == 0 {
		t.Errorf("the cache had %d to %d bytes, want 0.85 to 1.05 of %d", lowest, highest, limit)
	}

	for i := range jobs {
		work.awaitResult(fmt.Sprint("job", i))
	}
	if n, err := sessions.DBSize(ctx).Result(); err != nil || n != int64(jobs) {
		t.Errorf("got %d sessions (%v), want %d", n, err, jobs)
	}
}
