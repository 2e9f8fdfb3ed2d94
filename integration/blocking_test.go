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

// queue is what workers and those who feed them know of a list.
type queue struct {
	sync.Mutex
	fed     map[string]bool // true: it was acknowledged
	taken   map[string]int
	unknown int // answers that did not come, or that say so: each may have taken an element
}

// work takes elements until stop is closed.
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
			q.taken[got[1]]++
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

// feed adds elements until stop is closed.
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
		q.fed[e] = err == nil
		q.Unlock()
		time.Sleep(time.Millisecond)
	}
}

func (q *queue) count() int {
	q.Lock()
	defer q.Unlock()
	return len(q.taken)
}

// TestWorkersThroughFailovers has workers wait at all nodes while leaders are killed: no element comes to two of them, and none is lost but
// with an answer.
func TestWorkersThroughFailovers(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	nodes := startMembers(t, 3, failover)
	q := &queue{fed: map[string]bool{}, taken: map[string]int{}}
	stopFeeding, stopWork := make(chan struct{}), make(chan struct{})
	var feeding, work sync.WaitGroup
	for i, n := range nodes {
		c := redis.NewClient(&redis.Options{Addr: n.addr(), MaxRetries: -1})
		t.Cleanup(func() { _ = c.Close() })
		feeding.Go(func() { q.feed(fmt.Sprint("n", i), c, stopFeeding) })
		for range 4 {
			work.Go(func() { q.work(c, stopWork) })
		}
	}
	more := func(when string) {
		t.Helper()
		before := q.count()
		eventually(t, "work is done "+when, func() bool { return q.count() >= before+200 })
	}
	more("at first")
	for range 2 {
		leader, others := leaderOf(t, nodes)
		leader.kill()
		more("when a leader is gone")
		leader.restart()
		settle(t, others[0], 3)
		more("when it is back")
	}
	close(stopFeeding)
	feeding.Wait()
	c := clientOf(t, nodes[0])
	eventually(t, "all is taken", func() bool {
		n, err := c.Exists(context.Background(), "jobs").Result()
		return err == nil && n == 0
	})
	close(stopWork)
	work.Wait()
	lost := 0
	for e, acknowledged := range q.fed {
		if acknowledged && q.taken[e] == 0 {
			lost++
		}
	}
	t.Logf("%d elements, %d taken, %d lost with %d unknown answers", len(q.fed), len(q.taken), lost, q.unknown)
	if lost > q.unknown {
		t.Errorf("%d elements are lost, and %d answers", lost, q.unknown)
	}
	for e, n := range q.taken {
		if _, known := q.fed[e]; n > 1 || !known {
			t.Errorf("%s was taken %d times", e, n)
		}
	}
}
