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

// locker is an application that takes locks with redsync. It uses one pool for the whole cluster, because Larder replicates the locks.
type locker struct {
	*redsync.Redsync
	client *redis.Client
}

func newLocker(t *testing.T, nodes []*server) locker {
	t.Helper()
	client := sentinelClientOf(t, nodes)
	return locker{redsync.New(goredis.NewPool(client)), client}
}

// sentinelClientOf returns a client that follows the leader. Its long read timeout ensures that no write of a previous lock holder is still
// in flight when the next holder writes.
func sentinelClientOf(t *testing.T, nodes []*server) *redis.Client {
	t.Helper()
	client := redis.NewFailoverClient(&redis.FailoverOptions{MasterName: "mymaster", SentinelAddrs: addrsOf(nodes),
		DialerRetries: 1, DialTimeout: time.Second, ReadTimeout: patience})
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// lock returns a mutex whose expiry and retries outlast any step of a test.
func (l locker) lock(name string) *redsync.Mutex {
	return l.NewMutex(name, redsync.WithExpiry(2*patience), redsync.WithTries(1<<30), redsync.WithRetryDelay(2*time.Millisecond))
}

// release unlocks m. After a broken connection, the library retries the unlock, and may then find the lock already released.
func release(ctx context.Context, m *redsync.Mutex) error {
	return persist(ctx, func() error {
		if ok, err := m.UnlockContext(ctx); !ok && !errors.Is(err, redsync.ErrLockAlreadyExpired) {
			return err
		}
		return nil
	})
}

// persist retries do until it succeeds or ctx ends.
func persist(ctx context.Context, do func() error) error {
	for {
		err := do()
		if err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(time.Millisecond)
	}
}

// addOne increments the counter with GET and SET, so that only the lock prevents lost updates.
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

// Workers increment a counter under a lock while leaders are killed, and no increment may be lost. A lock from before the failovers must
// stay with its holder, who can extend and release it.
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
					t.Errorf("a worker failed: %v", err)
					return
				}
				counted.Add(1)
			}
		})
	}
	end := sync.OnceFunc(func() { close(stop); working.Wait() })
	defer end()
	awaitProgress := func(when string) {
		t.Helper()
		before := counted.Load()
		eventually(t, "the workers make progress "+when, func() bool { return counted.Load() >= before+40 })
	}

	awaitProgress("initially")
	for range 2 {
		leader, others := leaderOf(t, nodes)
		leader.kill()
		awaitProgress("after the leader was killed")
		wantLockHeld(t, other, "held")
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
		t.Errorf("a released lock cannot be acquired: %v", err)
	}
}

// wantLockHeld checks that a lock cannot be acquired, because another client holds it.
func wantLockHeld(t *testing.T, l locker, name string) {
	t.Helper()
	eventually(t, "the lock is reported as taken", func() bool {
		err := l.lock(name).TryLock()
		if err == nil {
			t.Fatalf("two clients hold the lock %q", name)
		}
		var taken *redsync.ErrTaken
		return errors.As(err, &taken)
	})
}

// A client whose lock has expired gets errors, and cannot affect the lock's next holder.
func TestRedsyncLostLocks(t *testing.T) {
	t.Parallel()
	nodes := []*server{startLarder(t)}
	first, second := newLocker(t, nodes), newLocker(t, nodes)
	lost := first.NewMutex("lock", redsync.WithExpiry(200*time.Millisecond), redsync.WithTimeoutFactor(1000))
	eventually(t, "the lock is acquired before it expires", func() bool { return lost.Lock() == nil })
	eventually(t, "the lock expires", func() bool {
		n, err := first.client.Exists(context.Background(), "lock").Result()
		return err == nil && n == 0
	})
	if ok, err := lost.Extend(); ok || err == nil {
		t.Errorf("Extend of an expired lock returned %v, %v, want an error", ok, err)
	}
	if ok, err := lost.Unlock(); ok || !errors.Is(err, redsync.ErrLockAlreadyExpired) {
		t.Errorf("Unlock of an expired lock returned %v, %v, want ErrLockAlreadyExpired", ok, err)
	}

	next := second.lock("lock")
	if err := next.Lock(); err != nil {
		t.Fatal(err)
	}
	var taken *redsync.ErrTaken
	if ok, err := lost.Extend(); ok || !errors.As(err, &taken) {
		t.Errorf("Extend of another client's lock returned %v, %v, want ErrTaken", ok, err)
	}
	if ok, err := lost.Unlock(); ok || !errors.As(err, &taken) {
		t.Errorf("Unlock of another client's lock returned %v, %v, want ErrTaken", ok, err)
	}
	same(t, true)(next.Extend())
	same(t, true)(next.Unlock())
}
