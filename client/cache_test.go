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

// never is a loader that must not be called.
func never[T any](t testing.TB) Loader[T] {
	return func(_ context.Context, id string) (T, error) {
		t.Errorf("%s was loaded again", id)
		var none T
		return none, errors.New("loaded again")
	}
}

func gives[T any](value T) Loader[T] {
	return func(context.Context, string) (T, error) { return value, nil }
}

func TestValuesAreKeptForAll(t *testing.T) {
	onEach(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		ada := user{"Ada", 36}
		equal(t, ada)(NewCache[user](connect(t, s), prefix, Keep{}).Get(ctx, "1", gives(ada)))
		equal(t, ada)(NewCache[user](connect(t, s), prefix, Keep{}).Get(ctx, "1", never[user](t)))
		if got := s.ask(t, "GET", prefix+"1"); got != `{"Name":"Ada","Age":36}` {
			t.Errorf("other programs see %v", got)
		}
	})
}

// TestTheFirstCallersShareToo: they come before it is known what the server can do.
func TestTheFirstCallersShareToo(t *testing.T) {
	onEach(t, func(t *testing.T, s *server, prefix string) {
		db := open(t, s.url())
		defer db.Close()
		cache := NewCache[string](db, prefix, Keep{})
		equal(t, "v")(cache.Get(t.Context(), "k", gives("v")))
		equal(t, "v")(cache.Get(t.Context(), "k", never[string](t)))
		eventually(t, "the value is kept", func() bool { return s.ask(t, "GET", prefix+"k") == "v" })
	})
}

// TestOneBuildsForAll has many callers of several processes ask for a value at once that is not there.
func TestOneBuildsForAll(t *testing.T) {
	onEach(t, func(t *testing.T, s *server, prefix string) {
		var loads, started atomic.Int64
		const callers = 300
		keep := Keep{Load: time.Hour} // on a busy machine the callers may take their time to come
		load := func(context.Context, string) (string, error) {
			loads.Add(1)
			for started.Load() < callers {
				runtime.Gosched()
			}
			return "built", nil
		}
		var all sync.WaitGroup
		for range 3 {
			cache := NewCache[string](connect(t, s), prefix, keep)
			for range callers / 3 {
				all.Go(func() {
					started.Add(1)
					equal(t, "built")(cache.Get(t.Context(), "k", load))
				})
			}
		}
		all.Wait()
		if n := loads.Load(); n != 1 {
			t.Errorf("%d loaders have run", n)
		}
	})
}

func TestWhatDoesNotExistIsRemembered(t *testing.T) {
	onEach(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		cache := NewCache[string](connect(t, s), prefix, Keep{None: time.Hour})
		_, err := cache.Get(ctx, "k", func(context.Context, string) (string, error) { return "", ErrNone })
		fails(t, err, ErrNone)
		_, err = cache.Get(ctx, "k", never[string](t))
		fails(t, err, ErrNone)
		if got := s.ask(t, "EXISTS", prefix+"k"); got != int64(0) {
			t.Error("other programs see a key")
		}
		invalidates(t, cache.Delete, "k")
		equal(t, "there now")(cache.Get(ctx, "k", gives("there now")))
	})
}

// TestFailuresAreNotKept: after an error, a panic or the end of its goroutine the next caller's loader runs at once.
func TestFailuresAreNotKept(t *testing.T) {
	onEach(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		cache := NewCache[string](connect(t, s), prefix, Keep{Load: time.Hour})
		failure := errors.New("no database")
		_, err := cache.Get(ctx, "k", func(context.Context, string) (string, error) { return "", failure })
		fails(t, err, failure)
		_, err = cache.Get(ctx, "k", func(context.Context, string) (string, error) { panic(failure) })
		fails(t, err, failure)
		if p, ok := errors.AsType[*PanicError](err); !ok || p.Value != failure || len(p.Stack) == 0 {
			t.Errorf("a panic became %v", err)
		}
		_, err = cache.Get(ctx, "k", func(context.Context, string) (string, error) { runtime.Goexit(); return "", nil })
		fails(t, err, errExited)
		equal(t, "built")(cache.Get(ctx, "k", gives("built")))
	})
}

// TestOldValuesAreNotServedAfterDelete deletes a key while its value is being built out of old data. Who has asked before may see it; who
// asks afterwards may not, in this process or another.
func TestOldValuesAreNotServedAfterDelete(t *testing.T) {
	onEach(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		builder := NewCache[string](connect(t, s), prefix, Keep{Load: time.Hour})
		other := NewCache[string](connect(t, s), prefix, Keep{Load: time.Hour})
		reading, deleted := make(chan struct{}), make(chan struct{})
		var all sync.WaitGroup
		all.Go(func() {
			equal(t, "old")(builder.Get(ctx, "k", func(context.Context, string) (string, error) {
				close(reading)
				<-deleted
				return "old", nil
			}))
		})
		<-reading
		invalidates(t, other.Delete, "k")
		for _, cache := range []*Cache[string]{builder, other} {
			all.Go(func() { equal(t, "new")(cache.Get(ctx, "k", gives("new"))) })
		}
		if b, ok := builder.builds.Load(prefix + "k"); ok && b.(*build[string]).loading.Load() {
			time.Sleep(10 * time.Millisecond) // the more of them wait for the old build, the better
		}
		close(deleted)
		all.Wait()
		equal(t, "new")(builder.Get(ctx, "k", never[string](t)))
	})
}

// TestLoadersOutliveTheirCallers: whoever gives up leaves a value behind, and the loader sees the caller's values.
func TestLoadersOutliveTheirCallers(t *testing.T) {
	onEach(t, func(t *testing.T, s *server, prefix string) {
		cache := NewCache[string](connect(t, s), prefix, Keep{})
		type name struct{}
		ctx, cancel := context.WithCancel(context.WithValue(t.Context(), name{}, "value"))
		_, err := cache.Get(ctx, "k", func(ctx context.Context, _ string) (string, error) {
			cancel()
			if _, ok := ctx.Deadline(); !ok || ctx.Err() != nil {
				t.Error("the loader's context has no end, or has ended")
			}
			return ctx.Value(name{}).(string), nil
		})
		if err != nil { // the value may have been quicker
			fails(t, err, context.Canceled)
		}
		equal(t, "value")(cache.Get(t.Context(), "k", never[string](t)))
	})
}

func TestLoadersChooseTheTime(t *testing.T) {
	onEach(t, func(t *testing.T, s *server, prefix string) {
		cache := NewCache[string](connect(t, s), prefix, Keep{Fresh: time.Hour})
		equal(t, "v")(cache.Get(t.Context(), "short", func(ctx context.Context, _ string) (string, error) {
			KeepFor(ctx, time.Minute)
			return "v", nil
		}))
		within := func(key string, least, most int64) {
			t.Helper()
			eventually(t, key+" is there", func() bool { return s.ask(t, "EXISTS", prefix+key) == int64(1) })
			if left := s.ask(t, "PTTL", prefix+key).(int64); left > most || left < least {
				t.Errorf("it ends in %d ms", left)
			}
		}
		within("short", 20_000, 60_000)
		equal(t, "v")(cache.Get(t.Context(), "long", gives("v")))
		within("long", 3_200_000, 3_600_000)
	})
}

// TestValuesOfAnotherTypeAreBuiltAnew is what happens while two versions of a program run.
func TestValuesOfAnotherTypeAreBuiltAnew(t *testing.T) {
	onEach(t, func(t *testing.T, s *server, prefix string) {
		db := connect(t, s)
		equal(t, "text")(NewCache[string](db, prefix, Keep{}).Get(t.Context(), "k", gives("text")))
		numbers := NewCache[int](db, prefix, Keep{})
		equal(t, 7)(numbers.Get(t.Context(), "k", gives(7)))
		equal(t, 7)(numbers.Get(t.Context(), "k", never[int](t)))
	})
}

// TestWithoutTheServerTheLoaderIsCalled, few at a time, and the server is found again.
func TestWithoutTheServerTheLoaderIsCalled(t *testing.T) {
	onOwn(t, func(t *testing.T, s *server) {
		ctx := t.Context()
		cache := NewCache[string](connect(t, s), "", Keep{Loads: 2, Load: time.Minute})
		equal(t, "v")(cache.Get(ctx, "k", gives("v")))
		s.kill()
		eventually(t, "the server's end is noticed", func() bool {
			got, err := cache.Get(ctx, "k", gives("from the loader"))
			return err == nil && got == "from the loader" && cache.db.link.state.Load().conn == nil
		})
		var started, now, most atomic.Int64
		var all sync.WaitGroup
		for i := range 200 {
			all.Go(func() {
				started.Add(1)
				equal(t, "v")(cache.Get(ctx, strconv.Itoa(i%10), func(context.Context, string) (string, error) {
					n := now.Add(1)
					defer now.Add(-1)
					for m := most.Load(); n > m && !most.CompareAndSwap(m, n); m = most.Load() {
					}
					for started.Load() < 200 {
						time.Sleep(time.Millisecond)
					}
					return "v", nil
				}))
			})
		}
		all.Wait()
		if most.Load() > 2 {
			t.Errorf("%d loaders ran at a time", most.Load())
		}
		stop, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
		defer cancel()
		err := cache.Delete(stop, "k")
		fails(t, err, ErrAway)
		fails(t, err, context.DeadlineExceeded)
		s.start(t)
		eventually(t, "values are kept again", func() bool {
			equal(t, "v")(cache.Get(ctx, "again", gives("v")))
			return s.ask(t, "EXISTS", "again") == int64(1)
		})
	})
}

// TestCloseEndsWhatRuns: loaders see the end of their context, those who wait for them get an answer, and later calls say what is wrong.
func TestCloseEndsWhatRuns(t *testing.T) {
	onEach(t, func(t *testing.T, s *server, prefix string) {
		db := open(t, s.url())
		cache := NewCache[string](db, prefix, Keep{Load: time.Hour})
		loading := make(chan struct{})
		var all sync.WaitGroup
		all.Go(func() {
			_, err := cache.Get(t.Context(), "k", func(ctx context.Context, _ string) (string, error) {
				close(loading)
				<-ctx.Done()
				return "", ctx.Err()
			})
			fails(t, err, context.Canceled)
		})
		<-loading
		other := open(t, s.url())
		all.Go(func() {
			_, err := NewCache[string](other, prefix, Keep{Load: time.Hour}).Get(t.Context(), "k", gives("v"))
			if err != nil && !errors.Is(err, ErrClosed) {
				fails(t, err, context.Canceled)
			}
		})
		other.Close()
		db.Close()
		all.Wait()
		_, err := cache.Get(t.Context(), "k", never[string](t))
		fails(t, err, ErrClosed)
		fails(t, cache.Delete(t.Context(), "k"), ErrClosed)
	})
}

// TestStaleValuesAreServedWhileOneBuilds needs Larder: other servers keep nothing stale.
func TestStaleValuesAreServedWhileOneBuilds(t *testing.T) {
	onLarder(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		caches := []*Cache[string]{
			NewCache[string](connect(t, s), prefix, Keep{Stale: time.Hour, Load: time.Hour}),
			NewCache[string](connect(t, s), prefix, Keep{Stale: time.Hour, Load: time.Hour}),
		}
		equal(t, "old")(caches[0].Get(ctx, "k", gives("old")))
		eventually(t, "the value is kept", func() bool { return s.ask(t, "EXISTS", prefix+"k") == int64(1) })
		invalidates(t, caches[1].Expire, "k")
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
				end() // the loader goes on
			}
		}
		close(served)
		eventually(t, "the new value is kept", func() bool { return s.ask(t, "GET", prefix+"k") == "new" })
		equal(t, "new")(caches[1].Get(ctx, "k", never[string](t)))
		if n := loads.Load(); n != 1 {
			t.Errorf("%d loaders have run", n)
		}
	})
}

// TestADeletedRowIsNotServedStale: that there is none replaces the old value, also when it is not to be remembered.
func TestADeletedRowIsNotServedStale(t *testing.T) {
	onLarder(t, func(t *testing.T, s *server, prefix string) {
		ctx := t.Context()
		cache := NewCache[string](connect(t, s), prefix, Keep{Stale: time.Hour})
		equal(t, "old")(cache.Get(ctx, "k", gives("old")))
		eventually(t, "the value is kept", func() bool { return s.ask(t, "EXISTS", prefix+"k") == int64(1) })
		invalidates(t, cache.Expire, "k")
		eventually(t, "the old value is gone", func() bool {
			_, err := cache.Get(ctx, "k", func(context.Context, string) (string, error) { return "", ErrNone })
			return errors.Is(err, ErrNone)
		})
	})
}

// TestAnyProgramsDeleteCounts: an old client that knows nothing of leases deletes the key while its value is being built.
func TestAnyProgramsDeleteCounts(t *testing.T) {
	onLarder(t, func(t *testing.T, s *server, prefix string) {
		cache := NewCache[string](connect(t, s), prefix, Keep{})
		equal(t, "old")(cache.Get(t.Context(), "k", func(context.Context, string) (string, error) {
			s.ask(t, "DEL", prefix+"k")
			return "old", nil
		}))
		equal(t, "new")(cache.Get(t.Context(), "k", gives("new")))
	})
}

// TestAServerThatHangsHoldsNobodyUp: it takes connections and commands, and does not answer.
func TestAServerThatHangsHoldsNobodyUp(t *testing.T) {
	onOwn(t, func(t *testing.T, s *server) {
		ctx := t.Context()
		db := open(t, s.within(100*time.Millisecond))
		cache := NewCache[string](db, "", Keep{Near: 10})
		equal(t, "v")(cache.Get(ctx, "before", gives("v")))
		s.pause(t)
		eventually(t, "its state is noticed", func() bool {
			equal(t, "v")(cache.Get(ctx, "k", gives("v")))
			return cache.link.state.Load().conn == nil
		})
		equal(t, "v")(cache.Get(ctx, "k", gives("v")))
		hung := open(t, s.within(100*time.Millisecond))
		equal(t, "v")(NewCache[string](hung, "", Keep{}).Get(ctx, "k", gives("v")))
		hung.Close()
		if err := s.cmd.Process.Signal(syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
		eventually(t, "values are kept again", func() bool {
			equal(t, "v")(cache.Get(ctx, "again", gives("v")))
			return s.ask(t, "EXISTS", "again") == int64(1)
		})
		s.pause(t)
		equal(t, "v")(cache.Get(ctx, "k2", gives("v")))
		db.Close()
	})
}
