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

// TestOneHasTheLockAtATime has many want it, with tokens that have to grow.
func TestOneHasTheLockAtATime(t *testing.T) {
	onEach(t, func(t *testing.T, s *server, prefix string) {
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
						t.Errorf("%d have the lock", n)
					}
					if before := last.Swap(lock.Token()); lock.Token() <= before || lock.Context().Err() != nil {
						t.Errorf("token %d after %d", lock.Token(), before)
					}
					holders.Add(-1)
					if err := lock.Unlock(); err != nil {
						t.Error(err)
					}
					if cause := context.Cause(lock.Context()); cause != ErrUnlocked {
						t.Errorf("its context ended with %v", cause)
					}
				})
			}
		}
		all.Wait()
		if got := s.ask(t, "EXISTS", prefix+"lock"); got != int64(0) {
			t.Error("the key is still there")
		}
	})
}

func TestWhoWantsAHeldLockLearnsWhoHasIt(t *testing.T) {
	onEach(t, func(t *testing.T, s *server, prefix string) {
		s.ask(t, "SET", prefix+"lock", "another program", "PX", "3600000")
		mutex := connect(t, s).Mutex(prefix + "lock")
		check := func(err error) {
			t.Helper()
			held, ok := errors.AsType[ErrHeld](err)
			if !ok || held.Owner != "another program" || held.For <= 0 || held.For > time.Hour {
				t.Errorf("got %v", err)
			}
		}
		_, err := mutex.TryLock(t.Context())
		check(err)
		for wait := 50 * time.Millisecond; ; wait *= 2 { // who has it is known after the first answer
			ctx, cancel := context.WithTimeout(t.Context(), wait)
			_, err = mutex.Lock(ctx)
			cancel()
			fails(t, err, context.DeadlineExceeded)
			if _, told := errors.AsType[ErrHeld](err); told || wait > patience {
				break
			}
		}
		check(err)
		if got := s.ask(t, "GET", prefix+"lock"); got != "another program" {
			t.Errorf("the lock is now %v's", got)
		}
	})
}

// TestALockIsRenewedAndLost holds a lock for longer than it lasts by itself, until somebody breaks it.
func TestALockIsRenewedAndLost(t *testing.T) {
	onEach(t, func(t *testing.T, s *server, prefix string) {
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
				if cause := context.Cause(lock.Context()); cause != ErrLost || 2*life > patience {
					t.Fatal("it was not renewed: ", cause)
				}
				return nil
			case <-time.After(2 * life):
				return lock
			}
		}
		lock := held(600 * time.Millisecond)
		for life := 2 * time.Second; lock == nil; life *= 2 { // the machine has stood still for longer than it lasts
			lock = held(life)
		}
		s.ask(t, "SET", prefix+"lock", "another program")
		select {
		case <-lock.Context().Done():
		case <-time.After(patience):
			t.Fatal("the holder does not notice")
		}
		fails(t, context.Cause(lock.Context()), ErrLost)
		fails(t, lock.Unlock(), ErrLost)
		fails(t, lock.Unlock(), ErrLost)
		if got := s.ask(t, "GET", prefix+"lock"); got != "another program" {
			t.Errorf("the lock is now %v's", got)
		}
	})
}

// TestALockOutlivesItsCallersContext: that is about the waiting.
func TestALockOutlivesItsCallersContext(t *testing.T) {
	onEach(t, func(t *testing.T, s *server, prefix string) {
		db := open(t, s.url())
		ctx, cancel := context.WithCancel(t.Context())
		lock, err := db.Mutex(prefix + "lock").Lock(ctx)
		if err != nil {
			t.Fatal(err)
		}
		cancel()
		if lock.Context().Err() != nil {
			t.Error("it ended with the wait")
		}
		db.Close()
		fails(t, context.Cause(lock.Context()), ErrClosed)
		if got := s.ask(t, "EXISTS", prefix+"lock"); got != int64(0) {
			t.Error("Close has not released it")
		}
		_, err = db.Mutex(prefix + "lock").Lock(t.Context())
		fails(t, err, ErrClosed)
	})
}

// TestALockIsLostWithTheServer: when nobody can renew it, its holder must not believe in it for longer than it lasts.
func TestALockIsLostWithTheServer(t *testing.T) {
	onOwn(t, func(t *testing.T, s *server) {
		mutex := connect(t, s).Mutex("lock")
		mutex.Life = 500 * time.Millisecond
		lock, err := mutex.Lock(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		s.kill()
		select {
		case <-lock.Context().Done():
			fails(t, context.Cause(lock.Context()), ErrLost)
		case <-time.After(patience):
			t.Fatal("the holder does not notice")
		}
		fails(t, lock.Unlock(), ErrLost)
		eventually(t, "the server's end is noticed", func() bool {
			mutex.db.link.sendDetached(t.Context(), command{args: []string{"PING"}}) // if the lock was lost before the server, nothing has failed yet
			return mutex.db.link.state.Load().conn == nil
		})
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		_, err = mutex.Lock(ctx)
		fails(t, err, context.DeadlineExceeded)
		fails(t, err, ErrAway)
	})
}

// TestFencedWrites: a holder that was paused, and has lost its lock, cannot overwrite what the next one has stored.
func TestFencedWrites(t *testing.T) {
	onEach(t, func(t *testing.T, s *server, prefix string) {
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
		fails(t, cache.PutFenced(ctx, tokens[0], "id", "too late"), ErrLost)
		equal(t, "by holder 2")(cache.Get(ctx, "id", never[string](t)))
		if err := cache.PutFenced(ctx, tokens[1], "id", "again"); err != nil {
			t.Error(err)
		}
		equal(t, "again")(cache.Get(ctx, "id", never[string](t)))
		if err := NewCache[string](db, prefix+"}", Keep{}).PutFenced(ctx, 1, "id", ""); err == nil {
			t.Error("a token was kept beside a key that cannot have one")
		}
	})
}
