package client

import (
	"context"
	"errors"
	"net"
	"reflect"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

// adapters are the libraries that implement conn. They must return the same results.
var adapters = []struct {
	name string
	open func(t testing.TB, s *server) *DB
}{
	{"rueidis", func(t testing.TB, s *server) *DB { return open(t, s.url()) }},
	{"go-redis", func(t testing.TB, s *server) *DB {
		client := redis.NewClient(&redis.Options{Addr: net.JoinHostPort("127.0.0.1", strconv.Itoa(s.port)), ReadTimeout: testTimeout})
		t.Cleanup(func() { _ = client.Close() })
		return fromGoRedis(client, testTimeout)
	}},
}

// onEachAdapter runs the test on each kind of server through each library.
func onEachAdapter(t *testing.T, test func(t *testing.T, db *DB, prefix string)) {
	t.Helper()
	for _, adapter := range adapters {
		t.Run(adapter.name, func(t *testing.T) {
			onEachServer(t, func(t *testing.T, s *server, prefix string) {
				db := adapter.open(t, s)
				t.Cleanup(db.Close)
				if err := db.Ping(t.Context()); err != nil {
					t.Fatal(err)
				}
				test(t, db, prefix)
			})
		})
	}
}

func TestAdaptersReturnSameReplies(t *testing.T) {
	onEachAdapter(t, func(t *testing.T, db *DB, prefix string) {
		key := prefix + "k"
		c, err := db.link.getConn(t.Context(), true)
		if err != nil {
			t.Fatal(err)
		}
		commands := []command{
			{args: []string{"SET", key, "a\x00b"}, key: key, idempotent: true},
			{args: []string{"GET", key}, key: key, idempotent: true},
			{args: []string{"GET", key + "2"}, key: key + "2"},
			{args: []string{"INCR", key}, key: key},
			{args: []string{"NONESUCH"}, idempotent: true},
			{args: []string{"EVAL", "return {1, false, {'x', ''}, redis.status_reply('fine')}", "1", key}, key: key},
			{args: []string{"BLPOP", key + "3", "0.01"}, key: key + "3", blocking: true},
		}
		want := []any{"OK", "a\x00b", nil, nil, nil, []any{int64(1), nil, []any{"x", ""}, "fine"}, nil}
		check := func(i int, got answer) {
			t.Helper()
			_, failed := errors.AsType[replyError](got.err)
			if !reflect.DeepEqual(got.value, want[i]) || failed != (i == 3 || i == 4) || !failed && got.err != nil {
				t.Errorf("%q: got %#v, %v; want %#v", commands[i].args, got.value, got.err, want[i])
			}
			if isUnknownCommand(got.err) != (i == 4) {
				t.Errorf("%q: got %v, want an unknown command error only for NONESUCH", commands[i].args, got.err)
			}
		}
		for i, cmd := range commands {
			check(i, answers(t.Context(), c, cmd)[0])
		}
		for i, got := range answers(t.Context(), c, commands[:6]...) {
			check(i, got)
		}
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		wantErrorIs(t, answers(ended, c, commands[1])[0].err, context.Canceled)
	})
}

// A short check of each feature through each library. The other tests use only rueidis.
func TestAllFeaturesWithEachAdapter(t *testing.T) {
	onEachAdapter(t, func(t *testing.T, db *DB, prefix string) {
		ctx := t.Context()
		cache := NewCache[string](db, prefix, Keep{Near: 10})
		other := NewCache[string](db, prefix, Keep{})
		building := make(chan struct{})
		var waiting sync.WaitGroup
		waiting.Go(func() {
			<-building
			equal(t, "v")(other.Get(ctx, "k", failLoader[string](t)))
		})
		equal(t, "v")(cache.Get(ctx, "k", func(context.Context, string) (string, error) {
			close(building)
			time.Sleep(10 * time.Millisecond) // usually lets the other caller start waiting
			return "v", nil
		}))
		waiting.Wait()
		equal(t, "v")(cache.Get(ctx, "k", failLoader[string](t)))
		mustInvalidate(t, cache.Delete, "k")
		equal(t, "new")(cache.Get(ctx, "k", constLoader("new")))
		limiter := NewLimiter(db, prefix+"limit:", Window(1, time.Hour))
		for _, want := range []bool{true, false} {
			if d, err := limiter.Allow(ctx, ""); err != nil || d.OK != want {
				t.Errorf("Allow returned %+v, %v, want OK = %t", d, err, want)
			}
		}
		mutex := db.Mutex(prefix + "lock")
		lock, err := mutex.Lock(ctx)
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(10*time.Millisecond, func() {
			if err := lock.Unlock(); err != nil {
				t.Error(err)
			}
		})
		next, err := mutex.Lock(ctx)
		if err != nil || next.Token() <= lock.Token() {
			t.Fatal(err)
		}
		if err := next.Unlock(); err != nil {
			t.Error(err)
		}
	})
}

func answers(ctx context.Context, c conn, commands ...command) []answer {
	all := make([]answer, len(commands))
	c.do(ctx, commands, all)
	return all
}
