package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/internal/test/long"
)

// queueWorkload records the elements that were pushed to a list and popped from it.
type queueWorkload struct {
	sync.Mutex
	pushed  map[string]bool // true if the push was acknowledged
	popped  map[string]int
	unknown int // pops with an unknown outcome, each of which may have removed an element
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
		q.Lock()
		switch {
		case err == nil:
			q.popped[got[1]]++
		case errors.Is(err, redis.Nil), strings.HasPrefix(err.Error(), "UNBLOCKED "), strings.HasPrefix(err.Error(), "CLUSTERDOWN "), strings.Contains(err.Error(), "connection refused"):
		default:
			q.unknown++
		}
		q.Unlock()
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

func (q *queueWorkload) poppedCount() int {
	q.Lock()
	defer q.Unlock()
	return len(q.popped)
}

// Workers block on all nodes while leaders are killed. No element is delivered twice, and an element may be lost only together with its
// reply.
func TestBlockedWorkersAcrossFailovers(t *testing.T) {
	long.Test(t, "waits for failovers")
	members := startMembers(t, 3, failover)
	q := &queueWorkload{pushed: map[string]bool{}, popped: map[string]int{}}
	stopProducers, stopConsumers := make(chan struct{}), make(chan struct{})
	var producers, consumers sync.WaitGroup
	for i, n := range members {
		c := redis.NewClient(&redis.Options{Addr: n.Addr(), MaxRetries: -1})
		t.Cleanup(func() { _ = c.Close() })
		producers.Go(func() { q.produce(fmt.Sprint("n", i), c, stopProducers) })
		for range 4 {
			consumers.Go(func() { q.consume(c, stopConsumers) })
		}
	}
	awaitProgress := func(when string) {
		t.Helper()
		before := q.poppedCount()
		eventually(t, "elements are popped "+when, func() bool { return q.poppedCount() >= before+200 })
	}
	awaitProgress("initially")
	for range 2 {
		leader, others := awaitLeader(t, members)
		leader.Kill()
		awaitProgress("after the leader was killed")
		leader.Start()
		awaitSettled(t, others[0], 3)
		awaitProgress("after the old leader restarted")
	}
	close(stopProducers)
	producers.Wait()
	c := newClient(t, members[0])
	eventually(t, "the list is empty", func() bool {
		n, err := c.Exists(context.Background(), "jobs").Result()
		return err == nil && n == 0
	})
	close(stopConsumers)
	consumers.Wait()
	lost := 0
	for e, acknowledged := range q.pushed {
		if acknowledged && q.popped[e] == 0 {
			lost++
		}
	}
	t.Logf("%d elements pushed, %d popped, %d lost; %d pops had an unknown outcome", len(q.pushed), len(q.popped), lost, q.unknown)
	if lost > q.unknown {
		t.Errorf("%d elements were lost, but only %d pops had an unknown outcome", lost, q.unknown)
	}
	for e, n := range q.popped {
		if _, known := q.pushed[e]; n > 1 || !known {
			t.Errorf("%s was popped %d times (pushed: %t), want once", e, n, known)
		}
	}
}
