package integration

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/internal/test/long"
)

// queueWorkload records the elements that were pushed to a list and popped from it.
type queueWorkload struct {
	sync.Mutex
	pushed map[string]bool // true if the push was acknowledged
	popped map[string]int
}

// consume pops elements until stop is closed.
func (q *queueWorkload) consume(c *redis.Client, stop <-chan struct{}) {
	for {
		select {
		case <-stop:
			return
		default:
		}
		got, err := c.BLPop(context.Background(), 200*time.Millisecond, "jobs").Result()
		if err == nil {
			q.Lock()
			q.popped[got[1]]++
			q.Unlock()
		}
		if err != nil && !errors.Is(err, redis.Nil) {
			time.Sleep(5 * time.Millisecond)
		}
	}
}

// produce pushes elements until stop is closed.
func (q *queueWorkload) produce(name string, c *redis.Client, stop <-chan struct{}) {
	for i := 0; ; i++ {
		select {
		case <-stop:
			return
		default:
		}
		e := fmt.Sprint(name, ":", i)
		err := c.RPush(context.Background(), "jobs", e).Err()
		q.Lock()
		q.pushed[e] = err == nil
		q.Unlock()
		time.Sleep(time.Millisecond)
	}
}

// isDrained reports whether each acknowledged element has been popped.
func (q *queueWorkload) isDrained() bool {
	q.Lock()
	defer q.Unlock()
	for e, acknowledged := range q.pushed {
		if acknowledged && q.popped[e] == 0 {
			return false
		}
	}
	return true
}

func (q *queueWorkload) poppedCount() int {
	q.Lock()
	defer q.Unlock()
	return len(q.popped)
}

// Workers block on all nodes while leaders are killed. With REDELIVER yes, no element is lost, and each kill repeats at most one
// per worker.
func TestBlockedWorkersAcrossFailovers(t *testing.T) {
	long.Test(t, "waits for failovers")
	const kills, workersPerNode = 2, 4
	members := startMembers(t, 3, failover, "--db-config", "0 redeliver yes")
	q := &queueWorkload{pushed: map[string]bool{}, popped: map[string]int{}}
	stopProducers, stopConsumers := make(chan struct{}), make(chan struct{})
	var producers, consumers sync.WaitGroup
	for i, n := range members {
		c := redis.NewClient(&redis.Options{Addr: n.Addr(), MaxRetries: -1})
		t.Cleanup(func() { _ = c.Close() })
		producers.Go(func() { q.produce(fmt.Sprint("n", i), c, stopProducers) })
		for range workersPerNode {
			consumers.Go(func() { q.consume(c, stopConsumers) })
		}
	}
	awaitProgress := func(when string) {
		t.Helper()
		before := q.poppedCount()
		eventually(t, "elements are popped "+when, func() bool { return q.poppedCount() >= before+200 })
	}
	awaitProgress("initially")
	for range kills {
		leader, others := awaitLeader(t, members)
		leader.Kill()
		awaitProgress("after the leader was killed")
		leader.Start()
		awaitSettled(t, others[0], 3)
		awaitProgress("after the old leader restarted")
	}
	close(stopProducers)
	producers.Wait()
	eventually(t, "all acknowledged elements are popped", q.isDrained)
	close(stopConsumers)
	consumers.Wait()
	repeated := 0
	for e, n := range q.popped {
		if _, known := q.pushed[e]; !known {
			t.Errorf("%s was popped, but never pushed", e)
		}
		repeated += n - 1
	}
	t.Logf("%d elements pushed, %d popped, %d repeated", len(q.pushed), len(q.popped), repeated)
	if limit := kills * workersPerNode * len(members); repeated > limit {
		t.Errorf("%d elements were repeated, want at most %d", repeated, limit)
	}
}
