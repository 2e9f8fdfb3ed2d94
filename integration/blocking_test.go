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

// queue records the elements that were pushed to a list and popped from it.
type queue struct {
	sync.Mutex
	pushed  map[string]bool // true if the push was acknowledged
	popped  map[string]int
	unknown int // pops with an unknown outcome, each of which may have removed an element
}

// work pops elements until stop is closed.
func (q *queue) work(c *redis.Client, stop <-chan struct{}) {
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

// feed pushes elements until stop is closed.
func (q *queue) feed(name string, c *redis.Client, stop <-chan struct{}) {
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

func (q *queue) count() int {
	q.Lock()
	defer q.Unlock()
	return len(q.popped)
}

// Workers block on all nodes while leaders are killed. No element is delivered twice, and an element may be lost only together with its
// reply.
func TestBlockedWorkersAcrossFailovers(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	nodes := startMembers(t, 3, failover)
	q := &queue{pushed: map[string]bool{}, popped: map[string]int{}}
	stopProducers, stopWork := make(chan struct{}), make(chan struct{})
	var producers, work sync.WaitGroup
	for i, n := range nodes {
		c := redis.NewClient(&redis.Options{Addr: n.addr(), MaxRetries: -1})
		t.Cleanup(func() { _ = c.Close() })
		producers.Go(func() { q.feed(fmt.Sprint("n", i), c, stopProducers) })
		for range 4 {
			work.Go(func() { q.work(c, stopWork) })
		}
	}
	awaitProgress := func(when string) {
		t.Helper()
		before := q.count()
		eventually(t, "elements are popped "+when, func() bool { return q.count() >= before+200 })
	}
	awaitProgress("initially")
	for range 2 {
		leader, others := leaderOf(t, nodes)
		leader.kill()
		awaitProgress("after the leader was killed")
		leader.restart()
		settle(t, others[0], 3)
		awaitProgress("after the old leader restarted")
	}
	close(stopProducers)
	producers.Wait()
	c := clientOf(t, nodes[0])
	eventually(t, "the list is empty", func() bool {
		n, err := c.Exists(context.Background(), "jobs").Result()
		return err == nil && n == 0
	})
	close(stopWork)
	work.Wait()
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
