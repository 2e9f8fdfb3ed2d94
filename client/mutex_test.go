package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// Many goroutines compete for a lock. It has one holder at a time, and its tokens increase.
func TestMutualExclusion(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		var all sync.WaitGroup
		var holders, last atomic.Int64
		for range 4 {
			mutex := connect(t, s).Mutex(prefix + "lock")
			mutex.Life = time.Hour
			for range 5 {
				all.Go(func() {
					lock, err := mutex.Lock(t.Context())
					if err != nil {
						t.Error(err)
						return
					}
					if n := holders.Add(1); n != 1 {
						t.Errorf("%d goroutines hold the lock, want 1", n)
					}
					if before := last.Swap(lock.Token()); lock.Token() <= before || lock.Context().Err() != nil {
						t.Errorf("got token %d after %d, want a higher token and a live context", lock.Token(), before)
					}
					holders.Add(-1)
					if err := lock.Unlock(); err != nil {
						t.Error(err)
					}
					if cause := context.Cause(lock.Context()); cause != ErrUnlocked {
						t.Errorf("the lock's context ended with %v, want ErrUnlocked", cause)
					}
				})
			}
		}
		all.Wait()
		if got := s.ask(t, "EXISTS", prefix+"lock"); got != int64(0) {
			t.Error("the lock's key still exists")
		}
	})
}

func TestErrHeldReportsOwner(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		s.ask(t, "SET", prefix+"lock", "another program", "PX", "3600000")
		mutex := connect(t, s).Mutex(prefix + "lock")
		check := func(err error) {
			t.Helper()
			held, ok := errors.AsType[ErrHeld](err)
			if !ok || held.Owner != "another program" || held.For <= 0 || held.For > time.Hour {
				t.Errorf("got %v, want ErrHeld with the owner and the remaining time", err)
			}
		}
		_, err := mutex.TryLock(t.Context())
		check(err)
		for wait := 50 * time.Millisecond; ; wait *= 2 { // the owner is known only after the first reply
			ctx, cancel := context.WithTimeout(t.Context(), wait)
			_, err = mutex.Lock(ctx)
			cancel()
			wantErrorIs(t, err, context.DeadlineExceeded)
			if _, known := errors.AsType[ErrHeld](err); known || wait > testTimeout {
				break
			}
		}
		check(err)
		if got := s.ask(t, "GET", prefix+"lock"); got != "another program" {
			t.Errorf("the lock's owner is %v, want it unchanged", got)
		}
	})
}

// A lock is renewed beyond its TTL, and is reported as lost when another client overwrites it.
func TestLockIsRenewedUntilLost(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		db := connect(t, s)
		held := func(life time.Duration) *Lock {
			mutex := db.Mutex(prefix + "lock")
			mutex.Life = life
			lock, err := mutex.Lock(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			select {
			case <-lock.Context().Done():
				if cause := context.Cause(lock.Context()); cause != ErrLost || 2*life > testTimeout {
					t.Fatalf("the lock was not renewed: %v", cause)
				}
				return nil
			case <-time.After(2 * life):
				return lock
			}
		}
		lock := held(600 * time.Millisecond)
		for life := 2 * time.Second; lock == nil; life *= 2 { // retry if the machine stalled for longer than the TTL
			lock = held(life)
		}
		s.ask(t, "SET", prefix+"lock", "another program")
		select {
		case <-lock.Context().Done():
		case <-time.After(testTimeout):
			t.Fatal("the holder did not notice that the lock was lost")
		}
		wantErrorIs(t, context.Cause(lock.Context()), ErrLost)
		wantErrorIs(t, lock.Unlock(), ErrLost)
		wantErrorIs(t, lock.Unlock(), ErrLost)
		if got := s.ask(t, "GET", prefix+"lock"); got != "another program" {
			t.Errorf("the lock's owner is %v, want the other program", got)
		}
	})
}

// The context of Lock limits only the wait, not how long the lock is held.
func TestLockOutlivesCallerContext(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		db := open(t, s.url())
		ctx, cancel := context.WithCancel(t.Context())
		lock, err := db.Mutex(prefix + "lock").Lock(ctx)
		if err != nil {
			t.Fatal(err)
		}
		cancel()
		if lock.Context().Err() != nil {
			t.Error("the lock's context was cancelled with the caller's")
		}
		db.Close()
		wantErrorIs(t, context.Cause(lock.Context()), ErrClosed)
		if got := s.ask(t, "EXISTS", prefix+"lock"); got != int64(0) {
			t.Error("Close did not release the lock")
		}
		_, err = db.Mutex(prefix + "lock").Lock(t.Context())
		wantErrorIs(t, err, ErrClosed)
	})
}

// If a lock cannot be renewed, its holder must consider it lost when its TTL has passed.
func TestLockIsLostWhenServerIsDown(t *testing.T) {
	onDedicatedServers(t, func(t *testing.T, s *server) {
		mutex := connect(t, s).Mutex("lock")
		mutex.Life = 500 * time.Millisecond
		lock, err := mutex.Lock(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		s.kill()
		select {
		case <-lock.Context().Done():
			wantErrorIs(t, context.Cause(lock.Context()), ErrLost)
		case <-time.After(testTimeout):
			t.Fatal("the holder did not notice that the lock was lost")
		}
		wantErrorIs(t, lock.Unlock(), ErrLost)
		eventually(t, "the client notices that the server is down", func() bool {
			mutex.db.link.sendDetached(t.Context(), command{args: []string{"PING"}}) // if the lock was lost before the kill, no command has failed yet
			return mutex.db.link.state.Load().conn == nil
		})
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		_, err = mutex.Lock(ctx)
		wantErrorIs(t, err, context.DeadlineExceeded)
		wantErrorIs(t, err, ErrAway)
	})
}

// A holder that has lost its lock, for example during a pause, cannot overwrite the next holder's value.
func TestFencedWrites(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		db := connect(t, s)
		cache := NewCache[string](db, prefix, Keep{Stale: time.Hour})
		var tokens []int64
		for range 2 {
			if err := db.Mutex(prefix+"lock").Do(ctx, func(ctx context.Context, token int64) error {
				tokens = append(tokens, token)
				return cache.PutFenced(ctx, token, "id", fmt.Sprint("by holder ", len(tokens)))
			}); err != nil {
				t.Fatal(err)
			}
		}
		wantErrorIs(t, cache.PutFenced(ctx, tokens[0], "id", "too late"), ErrLost)
		equal(t, "by holder 2")(cache.Get(ctx, "id", failLoader[string](t)))
		if err := cache.PutFenced(ctx, tokens[1], "id", "again"); err != nil {
			t.Error(err)
		}
		equal(t, "again")(cache.Get(ctx, "id", failLoader[string](t)))
		if err := NewCache[string](db, prefix+"}", Keep{}).PutFenced(ctx, 1, "id", ""); err == nil {
			t.Error("PutFenced accepted a key whose token cannot be stored in the same slot")
		}
	})
}
