package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// simulated runs a test with a fake server in simulated time.
func simulated(t *testing.T, test func(t *testing.T, s *fakeServer, db *DB)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &fakeServer{t: t}
		db := s.open()
		defer db.Close()
		test(t, s, db)
	})
}

func wants[T comparable](t *testing.T, what string, want T) func(got T, err error) {
	t.Helper()
	return func(got T, err error) {
		t.Helper()
		if err != nil || got != want {
			t.Errorf("%s: %v, %v; want %v", what, got, err, want)
		}
	}
}

// A loader that ignores its context blocks only its own caller. The next caller's loader runs after Keep.Load, with or without the server,
// and Shutdown does not wait for the stuck loader.
func TestLoaderThatIgnoresItsContext(t *testing.T) {
	for _, unreachable := range []bool{false, true} {
		simulated(t, func(t *testing.T, s *fakeServer, db *DB) {
			s.unreachable.Store(unreachable)
			c := NewCache[string](db, "c:", Keep{Load: time.Second, Loads: 1})
			free, first := make(chan struct{}), make(chan error, 1)
			go func() {
				got, err := c.Get(t.Context(), "id", func(context.Context, string) (string, error) { <-free; return "late", nil })
				if err == nil && got != "late" {
					err = errors.New(got)
				}
				first <- err
			}()
			time.Sleep(time.Millisecond)
			began := time.Now()
			wants(t, "the next caller", "prompt")(c.Get(t.Context(), "id", constLoader("prompt")))
			if took := time.Since(began); took > 3*time.Second {
				t.Errorf("the next caller waited %v, want at most 3s", took)
			}
			close(free)
			if err := <-first; err != nil {
				t.Errorf("the first caller: %v", err)
			}

			forever := make(chan struct{})
			defer close(forever)
			go func() {
				_, _ = c.Get(t.Context(), "stuck", func(context.Context, string) (string, error) { <-forever; return "", nil })
			}()
			time.Sleep(time.Millisecond)
			if err := db.Shutdown(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
}

// A loader that uses the cache itself does not need a second slot of Keep.Loads.
func TestNestedLoadsWithoutTheServer(t *testing.T) {
	simulated(t, func(t *testing.T, s *fakeServer, db *DB) {
		s.unreachable.Store(true)
		c := NewCache[string](db, "c:", Keep{Loads: 1})
		began := time.Now()
		wants(t, "a nested load", "inner, outer")(c.Get(t.Context(), "outer", func(ctx context.Context, _ string) (string, error) {
			inner, err := c.Get(ctx, "inner", constLoader("inner"))
			return inner + ", outer", err
		}))
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("the nested load took %v, want at most 2s", took)
		}
	})
}

// After a failed Delete, the server may still have the old value. This process must never return it.
func TestFailedDeleteIsRetried(t *testing.T) {
	simulated(t, func(t *testing.T, s *fakeServer, db *DB) {
		c := NewCache[string](db, "c:", Keep{Fresh: time.Hour})
		wants(t, "the old value", "old")(c.Get(t.Context(), "id", constLoader("old")))
		s.unreachable.Store(true)
		if err := c.Delete(t.Context(), "id"); err == nil {
			t.Error("Delete returned no error although the server is unreachable")
		}
		s.unreachable.Store(false)
		if err := db.Ping(t.Context()); err != nil {
			t.Fatal(err)
		}
		wants(t, "once the server is back", "new")(c.Get(t.Context(), "id", constLoader("new")))

		cancelled, end := context.WithCancel(t.Context())
		end()
		_ = c.Delete(cancelled, "id") // like a request whose client has disconnected
		wants(t, "after a Delete whose context had ended", "newer")(c.Get(t.Context(), "id", constLoader("newer")))
	})
}

// While a stale value can be served, a failing loader is not called again for every request.
func TestFailedReloadBacksOff(t *testing.T) {
	simulated(t, func(t *testing.T, _ *fakeServer, db *DB) {
		c := NewCache[string](db, "c:", Keep{Fresh: time.Minute, Stale: time.Hour})
		wants(t, "the value", "old")(c.Get(t.Context(), "id", constLoader("old")))
		time.Sleep(2 * time.Minute)
		var failed atomic.Int64
		for range 100 {
			wants(t, "the stale value", "old")(c.Get(t.Context(), "id", func(context.Context, string) (string, error) {
				failed.Add(1)
				return "", errors.New("the source is unreachable")
			}))
			time.Sleep(5 * time.Millisecond)
		}
		if n := failed.Load(); n != 1 {
			t.Errorf("the loader was called %d times in half a second, want 1", n)
		}
		time.Sleep(2 * time.Second)
		wants(t, "the stale value, once more", "old")(c.Get(t.Context(), "id", constLoader("new")))
		synctest.Wait()
		wants(t, "the new value", "new")(c.Get(t.Context(), "id", failLoader[string](t)))
	})
}

// GetMany splits large requests into pipelines, each with its own timeout.
func TestGetManySplitsLargeRequests(t *testing.T) {
	simulated(t, func(t *testing.T, _ *fakeServer, db *DB) {
		c := NewCache[string](db, "c:", Keep{})
		ids, loads := make([]string, 5*maxPipeline/2), 0
		for i := range ids {
			ids[i] = fmt.Sprint(i)
		}
		for range 2 {
			values, err := c.GetMany(t.Context(), ids, func(_ context.Context, ids []string) (map[string]string, error) {
				loads++
				values := map[string]string{}
				for _, id := range ids {
					values[id] = id
				}
				return values, nil
			})
			if err != nil || len(values) != len(ids) || loads != 1 {
				t.Fatalf("got %d values after %d loads (%v), want %d after 1", len(values), loads, err, len(ids))
			}
			synctest.Wait()
		}
	})
}

// Goroutines that compete for a lock hold it one at a time, and only one of them at a time blocks a connection.
func TestOneLockWaiterPerProcess(t *testing.T) {
	simulated(t, func(t *testing.T, s *fakeServer, db *DB) {
		var acquired, holders atomic.Int64
		done := make(chan error)
		for range 50 {
			go func() {
				done <- db.Mutex("lock").Do(t.Context(), func(ctx context.Context, token int64) error {
					acquired.Add(1)
					if n := holders.Add(1); n != 1 {
						t.Errorf("%d goroutines hold the lock at once", n)
					}
					defer holders.Add(-1)
					time.Sleep(time.Millisecond) // in simulated time, all other goroutines run until they block
					return ctx.Err()
				})
			}()
		}
		for range 50 {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
		if acquired.Load() != 50 || s.peak.Load() != 1 {
			t.Errorf("%d goroutines acquired the lock and %d waited at once, want 50 and 1", acquired.Load(), s.peak.Load())
		}
	})
}

// Rejected credentials are reported immediately, not retried like an unreachable server.
func TestRefusedCredentials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := newDB(time.Second, func(context.Context, func([]string)) (conn, error) {
			return nil, newReplyError("WRONGPASS invalid username-password pair or user is disabled.")
		})
		defer db.Close()
		if err := db.Ping(t.Context()); !errors.Is(err, ErrDenied) || !strings.Contains(err.Error(), "WRONGPASS") {
			t.Errorf("Ping returned %v, want ErrDenied with WRONGPASS", err)
		}
		if _, err := db.Mutex("lock").Lock(t.Context()); !errors.Is(err, ErrDenied) {
			t.Errorf("Lock returned %v, want ErrDenied", err)
		}
	})
}

// Invalid limits deny all requests, instead of allowing all.
func TestInvalidLimits(t *testing.T) {
	simulated(t, func(t *testing.T, _ *fakeServer, db *DB) {
		for name, limits := range map[string][]Limit{
			"none":      nil,
			"nine":      make([]Limit, 9),
			"no burst":  {Bucket(10, time.Second, 0)},
			"no unit":   {Window(1, 3600)},
			"no count":  {Fixed(0, time.Second)},
			"a bad one": {Fixed(10, time.Second), Fixed(-1, time.Second)},
		} {
			l := NewLimiter(db, "l:", limits...)
			d, err := l.Allow(t.Context(), "id")
			if !errors.Is(l.Err(), ErrLimits) || !errors.Is(err, ErrLimits) || d.OK {
				t.Errorf("%s: got %+v, %v, want a denial and ErrLimits", name, d, err)
			}
			w := httptest.NewRecorder()
			l.Handler(http.NotFoundHandler(), func(*http.Request) string { return "id" }).ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
			if w.Code != http.StatusInternalServerError {
				t.Errorf("%s: the handler returned status %d, want 500", name, w.Code)
			}
		}
		if l := NewLimiter(db, "l:", Bucket(10, time.Second, 1), Window(1, time.Minute)); l.Err() != nil {
			t.Error(l.Err())
		}
	})
}

// A second Close is harmless.
func TestClosingTwice(t *testing.T) {
	simulated(t, func(t *testing.T, _ *fakeServer, db *DB) {
		c := NewCache[string](db, "c:", Keep{})
		db.Close()
		db.Close()
		if _, err := c.Get(t.Context(), "id", constLoader("value")); !errors.Is(err, ErrClosed) {
			t.Errorf("Get after Close returned %v, want ErrClosed", err)
		}
	})
}

func TestErrorMatchingAndText(t *testing.T) {
	if err := fmt.Errorf("wrapped: %w", ErrHeld{Owner: "another", For: time.Second}); !errors.Is(err, ErrHeld{}) || errors.Is(err, ErrLost) {
		t.Error("errors.Is does not match exactly ErrHeld")
	}
	if text := (&PanicError{Value: "reason", Stack: []byte("goroutine 1")}).Error(); !strings.Contains(text, "reason") || strings.Contains(text, "goroutine") {
		t.Errorf("the PanicError's text is %q, want the value without the stack", text)
	}
}

// Errors never contain any part of a password, whatever its characters.
func TestPasswordsStayOutOfErrors(t *testing.T) {
	for _, password := range []string{"sec/ret", "sec?ret", "sec#ret", "sec%ret", "sec%zzret", "se/c?r=e#t%"} {
		_, err := Open("larder://app:" + password + "@cache-0:6379/1")
		if err == nil {
			t.Errorf("Open accepted the unescaped password %q", password)
			continue
		}
		if !strings.Contains(err.Error(), "percent-encoded") {
			t.Errorf("%q: got %v, want an error about percent-encoding", password, err)
		}
		for _, part := range []string{"sec", "ret", "zz", "cache-0"} {
			if strings.Contains(err.Error(), part) {
				t.Errorf("%q: the error contains part of the URL: %v", password, err)
			}
		}
	}
	a, err := parseAddress("larder://app:se%2Fc%3Fr%23e%25t%40@cache-0")
	if err != nil || a.password != "se/c?r#e%t@" {
		t.Errorf("got %+v, %v, want the decoded password", a, err)
	}
}

// Keep.Loads also limits the loaders of GetMany.
func TestGetManyLimitsLoadersWithoutServer(t *testing.T) {
	simulated(t, func(t *testing.T, s *fakeServer, db *DB) {
		s.unreachable.Store(true)
		c := NewCache[string](db, "c:", Keep{Loads: 2})
		var running, peak atomic.Int64
		done := make(chan error)
		for i := range 20 {
			go func() {
				_, err := c.GetMany(t.Context(), []string{fmt.Sprint(i), "shared"}, func(_ context.Context, ids []string) (map[string]string, error) {
					peak.Store(max(peak.Load(), running.Add(1)))
					defer running.Add(-1)
					time.Sleep(10 * time.Millisecond)
					return map[string]string{}, nil
				})
				done <- err
			}()
		}
		for range 20 {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
		if peak.Load() != 2 {
			t.Errorf("%d loaders ran concurrently, want 2", peak.Load())
		}
	})
}

// The logger reports an unreachable server, and credentials are requested for each connection.
func TestOpenWithOptions(t *testing.T) {
	t.Parallel()
	s := newLarder(t)
	t.Cleanup(s.kill)
	if a := open(t, s.url()).link.sendDetached(t.Context(), command{args: []string{"CONFIG", "SET", "requirepass", "first"}})[0]; a.err != nil {
		t.Fatal(a.err)
	}
	var output bytes.Buffer
	var calls atomic.Int64
	db, err := OpenWith(s.url(), Options{
		Logger: slog.New(slog.NewTextHandler(&output, nil)),
		Credentials: func(context.Context) (user, password string, err error) {
			if calls.Add(1) == 1 {
				return "default", "wrong", nil
			}
			return "default", "first", nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	for err = db.Ping(t.Context()); errors.Is(err, ErrDenied); err = db.Ping(t.Context()) { // until the next connection
		time.Sleep(minBackoff)
	}
	db.Close()
	if text := output.String(); err != nil || !strings.Contains(text, "WRONGPASS") || !strings.Contains(text, "cache server reachable again") {
		t.Errorf("got %v, want success and a log of the failure and the recovery:\n%s", err, text)
	}
	if _, err := OpenWith("larder://cache-0", Options{TLS: &tls.Config{}}); err == nil || !strings.Contains(err.Error(), "larders://") {
		t.Errorf("TLS options without a TLS scheme: got %v, want an error that names larders://", err)
	}
}

// Without the server, the callers of a key share one load, and Keep.Loads limits the concurrent loads.
func TestLoadsAreSharedWithoutServer(t *testing.T) {
	simulated(t, func(t *testing.T, s *fakeServer, db *DB) {
		s.unreachable.Store(true)
		c := NewCache[string](db, "c:", Keep{Loads: 2, Load: time.Minute})
		var loads, running, peak atomic.Int64
		done := make(chan error)
		for i := range 200 {
			go func() {
				_, err := c.Get(t.Context(), fmt.Sprint(i%10), func(context.Context, string) (string, error) {
					loads.Add(1)
					peak.Store(max(peak.Load(), running.Add(1)))
					defer running.Add(-1)
					time.Sleep(time.Second) // lets all other callers start waiting
					return "value", nil
				})
				done <- err
			}()
		}
		for range 200 {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
		if loads.Load() != 10 || peak.Load() != 2 {
			t.Errorf("%d loads with %d running concurrently, want 10 and 2", loads.Load(), peak.Load())
		}
	})
}

// Values are stored in the encoding of a custom codec.
func TestCodec(t *testing.T) {
	simulated(t, func(t *testing.T, s *fakeServer, db *DB) {
		c := NewCache[int](db, "c:", Keep{})
		c.Codec = &Codec[int]{
			Encode: func(n int) (string, error) { return strings.Repeat("|", n), nil },
			Decode: func(text string) (int, error) { return len(text), nil },
		}
		for range 2 {
			wants(t, "the value", 3)(c.Get(t.Context(), "id", constLoader(3)))
			synctest.Wait()
		}
		if text := s.values["c:id"].text; text != "|||" {
			t.Errorf("the server has %q, want |||", text)
		}
	})
}

// A caller waits at most Keep.Wait for the load of another process, and then runs its own loader.
func TestWaitingForAnotherProcess(t *testing.T) {
	simulated(t, func(t *testing.T, s *fakeServer, db *DB) {
		other := s.openAnother()
		defer other.Close()
		free := make(chan struct{})
		done := make(chan error)
		go func() {
			_, err := NewCache[string](other, "c:", Keep{Load: time.Minute}).Get(t.Context(), "id", func(context.Context, string) (string, error) {
				<-free
				return "late", nil
			})
			done <- err
		}()
		time.Sleep(time.Millisecond)
		began := time.Now()
		wants(t, "the value", "own")(NewCache[string](db, "c:", Keep{Load: time.Minute, Wait: 2 * time.Second}).Get(t.Context(), "id", constLoader("own")))
		if took := time.Since(began); took < 2*time.Second || took > 4*time.Second {
			t.Errorf("the caller waited %v, want 2s to 4s", took)
		}
		close(free)
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// After a failed Put, the possibly outdated value is deleted as soon as the server is reachable.
func TestFailedPutsOnRedis(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeServer{t: t, plain: true}
		db := s.open()
		defer db.Close()
		cache := NewCache[string](db, "", Keep{})
		if err := cache.Put(t.Context(), "id", "old"); err != nil {
			t.Fatal(err)
		}
		wants(t, "the value", "old")(cache.Peek(t.Context(), "id"))
		s.unreachable.Store(true)
		if err := cache.Put(t.Context(), "id", "new"); !errors.Is(err, ErrAway) {
			t.Errorf("Put on an unreachable server returned %v, want ErrAway", err)
		}
		s.unreachable.Store(false)
		time.Sleep(2 * maxBackoff)
		if _, err := cache.Peek(t.Context(), "id"); !errors.Is(err, ErrMissing) {
			t.Errorf("Peek after the failed Put returned %v, want ErrMissing", err)
		}
	})
}
