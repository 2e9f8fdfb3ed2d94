package integration

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/internal/test/long"
)

// locker is a program that takes locks with redsync: one pool for the whole cluster, since any node speaks for all.
type locker struct {
	*redsync.Redsync
	client *redis.Client
}

func newLocker(t *testing.T, nodes []*server) locker {
	t.Helper()
	client := sentinelClientOf(t, nodes)
	return locker{redsync.New(goredis.NewPool(client)), client}
}

// sentinelClientOf is a client that follows the leader. It never gives a reply up, so that no write of a former holder is still
// under way when the next one writes.
func sentinelClientOf(t *testing.T, nodes []*server) *redis.Client {
	t.Helper()
	client := redis.NewFailoverClient(&redis.FailoverOptions{MasterName: "mymaster", SentinelAddrs: addrsOf(nodes),
		DialerRetries: 1, DialTimeout: time.Second, ReadTimeout: patience})
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// lock is one that lasts for longer than any step of a test, and is waited for as long.
func (l locker) lock(name string) *redsync.Mutex {
	return l.NewMutex(name, redsync.WithExpiry(2*patience), redsync.WithTries(1<<30), redsync.WithRetryDelay(2*time.Millisecond))
}

// release gives a lock back. The library repeats what a broken connection left open, and then finds the lock gone.
func release(ctx context.Context, m *redsync.Mutex) error {
	return persist(ctx, func() error {
		if ok, err := m.UnlockContext(ctx); !ok && !errors.Is(err, redsync.ErrLockAlreadyExpired) {
			return err
		}
		return nil
	})
}

// persist does something until it works or the time is over.
func persist(ctx context.Context, do func() error) error {
	for {
		err := do()
		if err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(time.Millisecond)
	}
}

// addOne adds to the counter without INCR: what keeps others from writing between the two commands is the lock alone.
func (l locker) addOne(ctx context.Context) error {
	m := l.lock("lock")
	if err := m.LockContext(ctx); err != nil {
		return err
	}
	var n int
	if err := persist(ctx, func() (err error) {
		if n, err = l.client.Get(ctx, "counter").Int(); errors.Is(err, redis.Nil) {
			return nil
		}
		return err
	}); err != nil {
		return err
	}
	if err := persist(ctx, func() error { return l.client.Set(ctx, "counter", n+1, 0).Err() }); err != nil {
		return err
	}
	return release(ctx, m)
}

// TestRedsyncThroughFailovers: programs count behind a lock while leaders are killed, and no count is lost. A lock that
// was taken before stays its holder's, who alone can extend and release it.
func TestRedsyncThroughFailovers(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	t.Parallel()
	nodes := startMembers(t, 3, failover)
	ctx, cancel := context.WithTimeout(context.Background(), 10*patience)
	defer cancel()
	holder, other := newLocker(t, nodes), newLocker(t, nodes)
	held := holder.lock("held")
	if err := held.LockContext(ctx); err != nil {
		t.Fatal(err)
	}

	var counted atomic.Int64
	var working sync.WaitGroup
	stop := make(chan struct{})
	for range 4 {
		worker := newLocker(t, nodes)
		working.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				if err := worker.addOne(ctx); err != nil {
					t.Error("a worker gives up: ", err)
					return
				}
				counted.Add(1)
			}
		})
	}
	end := sync.OnceFunc(func() { close(stop); working.Wait() })
	defer end()
	more := func(when string) {
		t.Helper()
		before := counted.Load()
		eventually(t, "the workers count on "+when, func() bool { return counted.Load() >= before+40 })
	}

	more("at first")
	for range 2 {
		leader, others := leaderOf(t, nodes)
		leader.kill()
		more("when a leader is gone")
		isTaken(t, other, "held")
		eventually(t, "the holder extends its lock", func() bool { ok, _ := held.ExtendContext(ctx); return ok })
		leader.restart()
		settle(t, others[0], 3)
	}
	end()
	same(t, strconv.FormatInt(counted.Load(), 10))(holder.client.Get(ctx, "counter").Result())
	t.Log("counted to ", counted.Load())

	if err := release(ctx, held); err != nil {
		t.Error("the holder cannot release its lock: ", err)
	}
	if err := other.lock("held").LockContext(ctx); err != nil {
		t.Error("nobody gets a lock that was released: ", err)
	}
}

// isTaken wants a lock to be refused because somebody has it.
func isTaken(t *testing.T, l locker, name string) {
	t.Helper()
	eventually(t, "the lock is answered for", func() bool {
		err := l.lock(name).TryLock()
		if err == nil {
			t.Fatalf("two hold the lock %q", name)
		}
		var taken *redsync.ErrTaken
		return errors.As(err, &taken)
	})
}

// TestRedsyncLostLocks: who has lost a lock is told so, and harms nobody who has it now.
func TestRedsyncLostLocks(t *testing.T) {
	t.Parallel()
	nodes := []*server{startLarder(t)}
	first, second := newLocker(t, nodes), newLocker(t, nodes)
	lost := first.NewMutex("lock", redsync.WithExpiry(200*time.Millisecond), redsync.WithTimeoutFactor(1000))
	eventually(t, "the lock is taken in time", func() bool { return lost.Lock() == nil })
	eventually(t, "the lock expires", func() bool {
		n, err := first.client.Exists(context.Background(), "lock").Result()
		return err == nil && n == 0
	})
	if ok, err := lost.Extend(); ok || err == nil {
		t.Errorf("a lock that has expired is extended: %v, %v", ok, err)
	}
	if ok, err := lost.Unlock(); ok || !errors.Is(err, redsync.ErrLockAlreadyExpired) {
		t.Errorf("a lock that has expired is released: %v, %v", ok, err)
	}

	next := second.lock("lock")
	if err := next.Lock(); err != nil {
		t.Fatal(err)
	}
	var taken *redsync.ErrTaken
	if ok, err := lost.Extend(); ok || !errors.As(err, &taken) {
		t.Errorf("another's lock is extended: %v, %v", ok, err)
	}
	if ok, err := lost.Unlock(); ok || !errors.As(err, &taken) {
		t.Errorf("another's lock is released: %v, %v", ok, err)
	}
	same(t, true)(next.Extend())
	same(t, true)(next.Unlock())
}
