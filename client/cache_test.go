package client

import (
	"context"
	"errors"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

type user struct {
	Name string
	Age  int
}

// failLoader returns a loader that fails the test if it is called.
func failLoader[T any](t testing.TB) Loader[T] {
	return func(_ context.Context, id string) (T, error) {
		t.Errorf("%s was loaded again", id)
		var none T
		return none, errors.New("loaded again")
	}
}

func constLoader[T any](value T) Loader[T] {
	return func(context.Context, string) (T, error) { return value, nil }
}

func TestValuesAreSharedBetweenClients(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		ada := user{"Ada", 36}
		equal(t, ada)(NewCache[user](connect(t, s), prefix, Keep{}).Get(ctx, "1", constLoader(ada)))
		equal(t, ada)(NewCache[user](connect(t, s), prefix, Keep{}).Get(ctx, "1", failLoader[user](t)))
		if got := s.ask(t, "GET", prefix+"1"); got != `{"Name":"Ada","Age":36}` {
			t.Errorf("GET returned %v, want the value as JSON", got)
		}
	})
}

// The first calls are cached too, although they precede the detection of the server's capabilities.
func TestFirstCallsAreCached(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		db := open(t, s.url())
		defer db.Close()
		cache := NewCache[string](db, prefix, Keep{})
		equal(t, "v")(cache.Get(t.Context(), "k", constLoader("v")))
		equal(t, "v")(cache.Get(t.Context(), "k", failLoader[string](t)))
		eventually(t, "the value is stored", func() bool { return s.ask(t, "GET", prefix+"k") == "v" })
	})
}

// Many callers in several processes request a missing value at once. Only one loader may run.
func TestConcurrentMissesRunOneLoader(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		var loads, started atomic.Int64
		const callers = 300
		keep := Keep{Load: time.Hour} // callers can be slow to start on a busy machine
		load := func(context.Context, string) (string, error) {
			loads.Add(1)
			for started.Load() < callers {
				runtime.Gosched()
			}
			return "built", nil
		}
		var wg sync.WaitGroup
		for range 3 {
			cache := NewCache[string](connect(t, s), prefix, keep)
			for range callers / 3 {
				wg.Go(func() {
					started.Add(1)
					equal(t, "built")(cache.Get(t.Context(), "k", load))
				})
			}
		}
		wg.Wait()
		if n := loads.Load(); n != 1 {
			t.Errorf("%d loaders ran, want 1", n)
		}
	})
}

func TestNegativeResultsAreCached(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		cache := NewCache[string](connect(t, s), prefix, Keep{None: time.Hour})
		_, err := cache.Get(ctx, "k", func(context.Context, string) (string, error) { return "", ErrNone })
		wantErrorIs(t, err, ErrNone)
		_, err = cache.Get(ctx, "k", failLoader[string](t))
		wantErrorIs(t, err, ErrNone)
		if got := s.ask(t, "EXISTS", prefix+"k"); got != int64(0) {
			t.Errorf("EXISTS returned %v, want 0 for a negative result", got)
		}
		mustInvalidate(t, cache.Delete, "k")
		equal(t, "there now")(cache.Get(ctx, "k", constLoader("there now")))
	})
}

// After a loader returns an error, panics or calls Goexit, the next caller's loader runs immediately.
func TestFailuresAreNotCached(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		cache := NewCache[string](connect(t, s), prefix, Keep{Load: time.Hour})
		failure := errors.New("no database")
		_, err := cache.Get(ctx, "k", func(context.Context, string) (string, error) { return "", failure })
		wantErrorIs(t, err, failure)
		_, err = cache.Get(ctx, "k", func(context.Context, string) (string, error) { panic(failure) })
		wantErrorIs(t, err, failure)
		if p, ok := errors.AsType[*PanicError](err); !ok || p.Value != failure || len(p.Stack) == 0 {
			t.Errorf("got %v, want a PanicError with the value and the stack", err)
		}
		_, err = cache.Get(ctx, "k", func(context.Context, string) (string, error) { runtime.Goexit(); return "", nil })
		wantErrorIs(t, err, errExited)
		equal(t, "built")(cache.Get(ctx, "k", constLoader("built")))
	})
}

// A key is deleted while its value is being loaded from old data. Earlier callers may get that value, but later callers in any process must
// not.
func TestOldValuesAreNotServedAfterDelete(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		builder := NewCache[string](connect(t, s), prefix, Keep{Load: time.Hour})
		other := NewCache[string](connect(t, s), prefix, Keep{Load: time.Hour})
		reading, deleted := make(chan struct{}), make(chan struct{})
		var wg sync.WaitGroup
		wg.Go(func() {
			equal(t, "old")(builder.Get(ctx, "k", func(context.Context, string) (string, error) {
				close(reading)
				<-deleted
				return "old", nil
			}))
		})
		<-reading
		mustInvalidate(t, other.Delete, "k")
		for _, cache := range []*Cache[string]{builder, other} {
			wg.Go(func() { equal(t, "new")(cache.Get(ctx, "k", constLoader("new"))) })
		}
		if b, ok := builder.builds.Load(prefix + "k"); ok && b.(*build[string]).loading.Load() {
			time.Sleep(10 * time.Millisecond) // lets the callers join the old load
		}
		close(deleted)
		wg.Wait()
		equal(t, "new")(builder.Get(ctx, "k", failLoader[string](t)))
	})
}

// A loader completes and stores its value after its caller has cancelled. It sees the values of the caller's context.
func TestLoadersOutliveTheirCallers(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		cache := NewCache[string](connect(t, s), prefix, Keep{})
		type name struct{}
		ctx, cancel := context.WithCancel(context.WithValue(t.Context(), name{}, "value"))
		_, err := cache.Get(ctx, "k", func(ctx context.Context, _ string) (string, error) {
			cancel()
			if _, ok := ctx.Deadline(); !ok || ctx.Err() != nil {
				t.Error("the loader's context has no deadline, or was cancelled with the caller's")
			}
			return ctx.Value(name{}).(string), nil
		})
		if err != nil { // the value may arrive before the cancellation is noticed
			wantErrorIs(t, err, context.Canceled)
		}
		equal(t, "value")(cache.Get(t.Context(), "k", failLoader[string](t)))
	})
}

func TestKeepForOverridesTTL(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		cache := NewCache[string](connect(t, s), prefix, Keep{Fresh: time.Hour})
		equal(t, "v")(cache.Get(t.Context(), "short", func(ctx context.Context, _ string) (string, error) {
			KeepFor(ctx, time.Minute)
			return "v", nil
		}))
		wantTTL := func(key string, minTTL, maxTTL int64) {
			t.Helper()
			eventually(t, key+" is stored", func() bool { return s.ask(t, "EXISTS", prefix+key) == int64(1) })
			if left := s.ask(t, "PTTL", prefix+key).(int64); left > maxTTL || left < minTTL {
				t.Errorf("%s has a TTL of %d ms, want %d to %d", key, left, minTTL, maxTTL)
			}
		}
		wantTTL("short", 20_000, 60_000)
		equal(t, "v")(cache.Get(t.Context(), "long", constLoader("v")))
		wantTTL("long", 3_200_000, 3_600_000)
	})
}

// A stored value of another type is reloaded. This happens while two versions of an application run.
func TestValueOfAnotherTypeIsReloaded(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		db := connect(t, s)
		equal(t, "text")(NewCache[string](db, prefix, Keep{}).Get(t.Context(), "k", constLoader("text")))
		numbers := NewCache[int](db, prefix, Keep{})
		equal(t, 7)(numbers.Get(t.Context(), "k", constLoader(7)))
		equal(t, 7)(numbers.Get(t.Context(), "k", failLoader[int](t)))
	})
}

// Without the server, loaders are called directly with limited concurrency. Caching resumes when the server returns.
func TestLoaderIsCalledWhileServerIsDown(t *testing.T) {
	onDedicatedServers(t, func(t *testing.T, s *server) {
		ctx := t.Context()
		cache := NewCache[string](connect(t, s), "", Keep{Loads: 2, Load: time.Minute})
		equal(t, "v")(cache.Get(ctx, "k", constLoader("v")))
		s.kill()
		eventually(t, "the client notices that the server is down", func() bool {
			got, err := cache.Get(ctx, "k", constLoader("from the loader"))
			return err == nil && got == "from the loader" && cache.db.link.state.Load().conn == nil
		})
		var started, running, peak atomic.Int64
		var wg sync.WaitGroup
		for i := range 200 {
			wg.Go(func() {
				started.Add(1)
				equal(t, "v")(cache.Get(ctx, strconv.Itoa(i%10), func(context.Context, string) (string, error) {
					n := running.Add(1)
					defer running.Add(-1)
					for m := peak.Load(); n > m && !peak.CompareAndSwap(m, n); m = peak.Load() {
					}
					for started.Load() < 200 {
						time.Sleep(time.Millisecond)
					}
					return "v", nil
				}))
			})
		}
		wg.Wait()
		if peak.Load() > 2 {
			t.Errorf("%d loaders ran concurrently, want at most 2", peak.Load())
		}
		stop, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
		defer cancel()
		err := cache.Delete(stop, "k")
		wantErrorIs(t, err, ErrAway)
		wantErrorIs(t, err, context.DeadlineExceeded)
		s.start(t)
		eventually(t, "values are stored again", func() bool {
			equal(t, "v")(cache.Get(ctx, "again", constLoader("v")))
			return s.ask(t, "EXISTS", "again") == int64(1)
		})
	})
}

// Close cancels the loaders' contexts and releases their waiters. Later calls return ErrClosed.
func TestCloseCancelsLoaders(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		db := open(t, s.url())
		cache := NewCache[string](db, prefix, Keep{Load: time.Hour})
		loading := make(chan struct{})
		var wg sync.WaitGroup
		wg.Go(func() {
			_, err := cache.Get(t.Context(), "k", func(ctx context.Context, _ string) (string, error) {
				close(loading)
				<-ctx.Done()
				return "", ctx.Err()
			})
			wantErrorIs(t, err, context.Canceled)
		})
		<-loading
		other := open(t, s.url())
		wg.Go(func() {
			_, err := NewCache[string](other, prefix, Keep{Load: time.Hour}).Get(t.Context(), "k", constLoader("v"))
			if err != nil && !errors.Is(err, ErrClosed) {
				wantErrorIs(t, err, context.Canceled)
			}
		})
		other.Close()
		db.Close()
		wg.Wait()
		_, err := cache.Get(t.Context(), "k", failLoader[string](t))
		wantErrorIs(t, err, ErrClosed)
		wantErrorIs(t, cache.Delete(t.Context(), "k"), ErrClosed)
	})
}

// This test needs Larder, because other servers do not keep stale values.
func TestStaleValueIsServedDuringReload(t *testing.T) {
	onLarder(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		caches := []*Cache[string]{
			NewCache[string](connect(t, s), prefix, Keep{Stale: time.Hour, Load: time.Hour}),
			NewCache[string](connect(t, s), prefix, Keep{Stale: time.Hour, Load: time.Hour}),
		}
		equal(t, "old")(caches[0].Get(ctx, "k", constLoader("old")))
		eventually(t, "the value is stored", func() bool { return s.ask(t, "EXISTS", prefix+"k") == int64(1) })
		mustInvalidate(t, caches[1].Expire, "k")
		var loads atomic.Int64
		served := make(chan struct{})
		load := func(ctx context.Context, _ string) (string, error) {
			loads.Add(1)
			<-served
			return "new", ctx.Err()
		}
		for range 10 {
			for _, cache := range caches {
				request, end := context.WithCancel(ctx)
				equal(t, "old")(cache.Get(request, "k", load))
				end() // the loader keeps running
			}
		}
		close(served)
		eventually(t, "the new value is stored", func() bool { return s.ask(t, "GET", prefix+"k") == "new" })
		equal(t, "new")(caches[1].Get(ctx, "k", failLoader[string](t)))
		if n := loads.Load(); n != 1 {
			t.Errorf("%d loaders ran, want 1", n)
		}
	})
}

// ErrNone from the loader replaces a stale value, even if negative results are not cached.
func TestErrNoneReplacesStaleValue(t *testing.T) {
	onLarder(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		cache := NewCache[string](connect(t, s), prefix, Keep{Stale: time.Hour})
		equal(t, "old")(cache.Get(ctx, "k", constLoader("old")))
		eventually(t, "the value is stored", func() bool { return s.ask(t, "EXISTS", prefix+"k") == int64(1) })
		mustInvalidate(t, cache.Expire, "k")
		eventually(t, "the old value is gone", func() bool {
			_, err := cache.Get(ctx, "k", func(context.Context, string) (string, error) { return "", ErrNone })
			return errors.Is(err, ErrNone)
		})
	})
}

// A plain DEL from a client that does not use leases also revokes a load in progress.
func TestPlainDelRevokesLoad(t *testing.T) {
	onLarder(t, func(t *testing.T, s *server, prefix string) {
		cache := NewCache[string](connect(t, s), prefix, Keep{})
		equal(t, "old")(cache.Get(t.Context(), "k", func(context.Context, string) (string, error) {
			s.ask(t, "DEL", prefix+"k")
			return "old", nil
		}))
		equal(t, "new")(cache.Get(t.Context(), "k", constLoader("new")))
	})
}

// Calls do not block on a server that accepts connections and commands, but never replies.
func TestUnresponsiveServerDoesNotBlockCalls(t *testing.T) {
	onDedicatedServers(t, func(t *testing.T, s *server) {
		ctx := t.Context()
		db := open(t, s.within(100*time.Millisecond))
		cache := NewCache[string](db, "", Keep{Near: 10})
		equal(t, "v")(cache.Get(ctx, "before", constLoader("v")))
		s.pause(t)
		eventually(t, "the client notices that the server is unresponsive", func() bool {
			equal(t, "v")(cache.Get(ctx, "k", constLoader("v")))
			return cache.link.state.Load().conn == nil
		})
		equal(t, "v")(cache.Get(ctx, "k", constLoader("v")))
		hung := open(t, s.within(100*time.Millisecond))
		equal(t, "v")(NewCache[string](hung, "", Keep{}).Get(ctx, "k", constLoader("v")))
		hung.Close()
		if err := s.cmd.Process.Signal(syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
		eventually(t, "values are stored again", func() bool {
			equal(t, "v")(cache.Get(ctx, "again", constLoader("v")))
			return s.ask(t, "EXISTS", "again") == int64(1)
		})
		s.pause(t)
		equal(t, "v")(cache.Get(ctx, "k2", constLoader("v")))
		db.Close()
	})
}
