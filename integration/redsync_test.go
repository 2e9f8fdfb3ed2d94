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

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// locker is an application that takes locks with redsync. It uses one pool for the whole cluster, because Larder replicates the locks.
type locker struct {
	*redsync.Redsync
	client *redis.Client
}

func newLocker(t *testing.T, members []*nodes.Server) locker {
	t.Helper()
	client := sentinelClientOf(t, members)
	return locker{redsync.New(goredis.NewPool(client)), client}
}

// sentinelClientOf returns a client that follows the leader. Its long read timeout ensures that no write of a previous lock holder is still
// in flight when the next holder writes.
func sentinelClientOf(t *testing.T, members []*nodes.Server) *redis.Client {
	t.Helper()
	client := redis.NewFailoverClient(&redis.FailoverOptions{MasterName: "mymaster", SentinelAddrs: addrsOf(members),
		DialerRetries: 1, DialTimeout: time.Second, ReadTimeout: waitTimeout})
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// lock returns a mutex whose expiry and retries outlast any step of a test.
func (l locker) lock(name string) *redsync.Mutex {
	return l.NewMutex(name, redsync.WithExpiry(2*waitTimeout), redsync.WithTries(1<<30), redsync.WithRetryDelay(2*time.Millisecond))
}

// unlock unlocks m. After a broken connection, the library retries the unlock, and may then find the lock already released.
func unlock(ctx context.Context, m *redsync.Mutex) error {
	return retryUntilSuccess(ctx, func() error {
		if ok, err := m.UnlockContext(ctx); !ok && !errors.Is(err, redsync.ErrLockAlreadyExpired) {
			return err
		}
		return nil
	})
}

// retryUntilSuccess retries do until it succeeds or ctx ends.
func retryUntilSuccess(ctx context.Context, do func() error) error {
	for {
		err := do()
		if err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(time.Millisecond)
	}
}

// increment increments the counter with GET and SET, so that only the lock prevents lost updates.
func (l locker) increment(ctx context.Context) error {
	m := l.lock("lock")
	if err := m.LockContext(ctx); err != nil {
		return err
	}
	var n int
	if err := retryUntilSuccess(ctx, func() (err error) {
		if n, err = l.client.Get(ctx, "counter").Int(); errors.Is(err, redis.Nil) {
			return nil
		}
		return err
	}); err != nil {
		return err
	}
	if err := retryUntilSuccess(ctx, func() error { return l.client.Set(ctx, "counter", n+1, 0).Err() }); err != nil {
		return err
	}
	return unlock(ctx, m)
}

// Workers increment a counter under a lock while leaders are killed, and no increment may be lost. A lock from before the failovers must
// stay with its holder, who can extend and release it.
func TestRedsyncThroughFailovers(t *testing.T) {
	long.Test(t, "waits for failovers")
	t.Parallel()
	members := startMembers(t, 3, failover)
	ctx, cancel := context.WithTimeout(context.Background(), 10*waitTimeout)
	defer cancel()
	holder, other := newLocker(t, members), newLocker(t, members)
	held := holder.lock("held")
	if err := held.LockContext(ctx); err != nil {
		t.Fatal(err)
	}

	var counted atomic.Int64
	var working sync.WaitGroup
	stop := make(chan struct{})
	for range 4 {
		worker := newLocker(t, members)
		working.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				if err := worker.increment(ctx); err != nil {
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
		leader, others := awaitLeader(t, members)
		leader.Kill()
		awaitProgress("after the leader was killed")
		wantLockHeld(t, other, "held")
		eventually(t, "the holder extends its lock", func() bool { ok, _ := held.ExtendContext(ctx); return ok })
		leader.Start()
		awaitSettled(t, others[0], 3)
	}
	end()
	wantResult(t, strconv.FormatInt(counted.Load(), 10))(holder.client.Get(ctx, "counter").Result())
	t.Log("counted to ", counted.Load())

	if err := unlock(ctx, held); err != nil {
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
	members := []*nodes.Server{startLarder(t)}
	first, second := newLocker(t, members), newLocker(t, members)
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
	wantResult(t, true)(next.Extend())
	wantResult(t, true)(next.Unlock())
}
