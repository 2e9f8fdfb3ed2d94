package lardertest_test

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/lardertest"
)

// hours converts a reply in the given unit to whole hours.
func hours(reply any, unit time.Duration) int64 {
	text, _, _ := strings.Cut(fmt.Sprint(reply), "-") // a stream ID starts with its time
	n, _ := strconv.ParseInt(text, 10, 64)
	return int64((time.Duration(n) * unit).Round(time.Hour) / time.Hour)
}

func element(reply any, path ...int) any {
	for _, i := range path {
		reply = reply.([]any)[i]
	}
	return reply
}

func TestAdvanceMovesEveryKindOfTime(t *testing.T) {
	t.Parallel()
	const hour = 3_600_000
	s := lardertest.Start(t)
	begun := time.Now()
	since := func(reply any, unit time.Duration) int64 {
		text, _, _ := strings.Cut(reply.(string), "-")
		n, _ := strconv.ParseInt(text, 10, 64)
		return hours(n-begun.UnixNano()/int64(unit), unit)
	}
	s.Do("SET", "short", 1, "PX", hour)
	s.Do("SET", "long", 1, "PX", 5*hour)
	s.Do("HSET", "hash", "short", 1, "kept", 1)
	s.Do("HPEXPIRE", "hash", hour, "FIELDS", 1, "short")
	limit := func() any { return element(s.Do("CACHE.LIMIT", "limit", 1, "WINDOW", 1, hour/2), 0) }
	allowed := limit()
	if limit() == allowed {
		t.Fatal("the rate limit allows a second request")
	}
	s.Do("CACHE.LOCK", "lock", "first", hour)
	s.Do("CACHE.FILL", "page", 0, hour, "old", "GRACE", 5*hour)
	lease := element(s.Do("CACHE.FETCH", "built", "LEASE", 60_000), 2)
	s.Do("XADD", "stream", "*", "f", "v")
	s.Do("XGROUP", "CREATE", "stream", "group", 0)
	s.Do("XREADGROUP", "GROUP", "group", "worker", "STREAMS", "stream", ">")

	s.Advance(2 * time.Hour)
	want(t, s.Do("EXISTS", "short"), int64(0))
	want(t, hours(s.Do("OBJECT", "IDLETIME", "long"), time.Second), int64(2))
	want(t, hours(s.Do("TTL", "long"), time.Second), int64(3))
	want(t, s.Do("HKEYS", "hash"), []any{"kept"})
	want(t, since(element(s.Do("TIME"), 0), time.Second), int64(2))
	want(t, since(s.Do("EVAL", "return redis.call('TIME')[1]", 0), time.Second), int64(2))
	want(t, limit(), allowed)
	want(t, element(s.Do("CACHE.LOCK", "lock", "second", hour), 2), "second")
	want(t, element(s.Do("CACHE.FETCH", "page"), 0), "stale")
	want(t, s.Do("CACHE.FILL", "built", lease, hour, "late"), int64(0))
	want(t, since(s.Do("XADD", "stream", "*", "f", "v"), time.Millisecond), int64(2))
	want(t, hours(element(s.Do("XPENDING", "stream", "group", "-", "+", 1), 0, 2), time.Millisecond), int64(2))

	s.Restart()
	want(t, hours(s.Do("TTL", "long"), time.Second), int64(3))
}

// TestAdvanceCompletesExpiry checks events and feed records for more keys than one entry deletes, in memory and on disk.
func TestAdvanceCompletesExpiry(t *testing.T) {
	t.Parallel()
	const keys = 2500
	s := lardertest.Start(t, "notify-keyspace-events Ex", "hz 1")
	const fill = "for i = 1, ARGV[2] do redis.call('SET', ARGV[1] .. i, 1, 'EX', 3600) end"
	s.Do("EVAL", fill, 0, "cold:", keys)
	s.Do("SAVE")
	s.Restart()
	s.Do("EVAL", fill, 0, "hot:", keys)
	s.Do("FEED.CREATE", "changes", "RETAIN", 3_600_000)
	events := newClient(t, s.Addr()).Subscribe(t.Context(), "__keyevent@0__:expired")
	defer events.Close()
	if _, err := events.Receive(t.Context()); err != nil {
		t.Fatal(err)
	}

	s.Advance(2 * time.Hour)
	want(t, s.Do("XLEN", "changes"), int64(2*keys))
	for range 2 * keys {
		if _, err := events.ReceiveTimeout(t.Context(), time.Minute); err != nil {
			t.Fatal(err)
		}
	}
	s.Advance(2 * time.Hour)
	want(t, s.Do("XLEN", "changes"), int64(0))
}

func TestAdvanceEndsWaits(t *testing.T) {
	t.Parallel()
	s := lardertest.Start(t)
	rdb := newClient(t, s.Addr())
	wait := func(args ...any) *redis.Cmd {
		done := make(chan *redis.Cmd)
		go func() { done <- rdb.Do(t.Context(), args...) }()
		awaitBlockedClient(t, s)
		s.Advance(10 * time.Minute)
		awaitBlockedClient(t, s)
		s.Advance(2 * time.Hour)
		return <-done
	}
	if err := wait("BLPOP", "queue", 3600).Err(); !errors.Is(err, redis.Nil) {
		t.Errorf("BLPOP: got %v, want a timeout", err)
	}
	s.Do("CACHE.LOCK", "lock", "first", 1_800_000)
	want(t, element(wait("CACHE.LOCK", "lock", "second", 60_000, "WAIT", 36_000_000).Val(), 2), "second")
}

// TestAdvanceByTheExactTTL needs many rounds, because only those that end within the millisecond of their start can fail.
func TestAdvanceByTheExactTTL(t *testing.T) {
	t.Parallel()
	s := lardertest.Start(t)
	for name, c := range map[string]struct {
		set, check []any
		want       any
	}{
		"key":   {[]any{"SET", "key", 1, "EX", 60}, []any{"GET", "key"}, nil},
		"field": {[]any{"HSETEX", "hash", "EX", 60, "FIELDS", 1, "f", 1}, []any{"HGET", "hash", "f"}, nil},
		"sweep": {[]any{"SET", "unread", 1, "EX", 60}, []any{"DBSIZE"}, int64(0)},
	} {
		for round := range 200 {
			s.Do(c.set...)
			s.Advance(time.Minute)
			if got := s.Do(c.check...); got != c.want {
				t.Fatalf("%s, round %d: got %v, want %v", name, round, got, c.want)
			}
		}
	}
	for round := range 100 {
		owner := fmt.Sprint("owner", round)
		want(t, element(s.Do("CACHE.LOCK", "lock", owner, 60_000), 2), owner)
		s.Advance(time.Minute)
	}
	done := make(chan error)
	go func() { done <- newClient(t, s.Addr()).Do(t.Context(), "BLPOP", "queue", 3600).Err() }()
	awaitBlockedClient(t, s)
	s.Advance(time.Hour)
	want(t, <-done, error(redis.Nil))
}
