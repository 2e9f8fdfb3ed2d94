package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"
)

// Send runs a command, for the examples.
func Send(args ...string) { sharedServer(panicTB{}, 0).ask(panicTB{}, args...) }

var errEnough = errors.New("enough changes")

// consumeUntil consumes a feed up to the first batch with the key last, which stays uncommitted.
func consumeUntil(t *testing.T, f *Feed, last string) (all []Change) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	wantErrorIs(t, f.Consume(ctx, func(_ context.Context, changes []Change) error {
		if all = append(all, changes...); slices.ContainsFunc(changes, func(c Change) bool { return c.Key == last }) {
			return errEnough
		}
		return nil
	}), errEnough)
	return all
}

func TestFeedResumesAndReportsGaps(t *testing.T) {
	t.Parallel()
	s := newLarder(t)
	t.Cleanup(s.kill)
	resp2 := redis.NewClient(&redis.Options{Addr: fmt.Sprint("127.0.0.1:", s.port), Protocol: 2})
	resp3 := redis.NewClient(&redis.Options{Addr: fmt.Sprint("127.0.0.1:", s.port)})
	defer resp2.Close()
	defer resp3.Close()
	for i, db := range []*DB{open(t, s.url()), fromGoRedis(resp2, testTimeout), fromGoRedis(resp3, testTimeout)} {
		defer db.Close()
		name, key := fmt.Sprint("feed", i), func(id string) string { return fmt.Sprint(i, ":", id) }
		s.ask(t, "FEED.CREATE", name, "PREFIX", key(""), "VALUES", "BOTH", "MAXLEN", "3")
		s.ask(t, "SET", key("trimmed"), "before the group exists")
		s.ask(t, "HSET", key("hash"), "a", "1", "b", "2")
		s.ask(t, "HDEL", key("hash"), "a")
		s.ask(t, "SET", key("last"), "v", "EX", "1000")
		f := db.Feed(name, "group")
		f.Batch = 1
		got := consumeUntil(t, f, key("last"))
		if len(got) != 3 || !maps.Equal(got[0].Elements(), map[string]string{"a": "1", "b": "2"}) || !slices.Equal(got[1].Deleted(), []string{"a"}) ||
			got[1].OldElements()["a"] != "1" || got[2].Value != "v" || got[2].Expires.IsZero() {
			t.Fatalf("got %+v", got)
		}
		if got := consumeUntil(t, f, key("last")); len(got) != 1 || got[0].Seq != 4 {
			t.Fatalf("got %+v, want only the failed batch again", got)
		}
		for range 4 {
			s.ask(t, "INCR", key("counter"))
		}
		want := Gap{Stream: name, From: 4, To: 5}
		wantErrorIs(t, f.Consume(t.Context(), func(context.Context, []Change) error { return errEnough }), want)
		var gaps []Gap
		f.OnGap = func(_ context.Context, gap Gap) error {
			gaps = append(gaps, gap)
			return nil
		}
		if got := consumeUntil(t, f, key("counter")); got[0].Old != "1" || !slices.Equal(gaps, []Gap{want}) {
			t.Fatalf("got %+v after the gaps %v", got, gaps)
		}
	}
	err := connect(t, s).Feed("absent", "group").Consume(t.Context(), nil)
	if err == nil || !strings.Contains(err.Error(), "no such feed") {
		t.Errorf("got %v, want an error that names the missing feed", err)
	}
}

func TestFeedReportsResets(t *testing.T) {
	t.Parallel()
	s := newLarder(t)
	t.Cleanup(s.kill)
	s.ask(t, "XADD", "changes", "*", "seq", "1", "event", "set", "key", "before") // as an import leaves it
	s.ask(t, "FEED.CREATE", "changes")
	s.ask(t, "SET", "after", "1")
	db := connect(t, s)
	if got := consumeUntil(t, db.Feed("changes", "plain"), "after"); len(got) != 3 || got[1].Event != "reset" {
		t.Errorf("got %+v, want the reset among the changes", got)
	}
	f := db.Feed("changes", "copy")
	var resets []Reset
	f.OnReset = func(_ context.Context, r Reset) error {
		if resets = append(resets, r); len(resets) == 1 {
			return errEnough
		}
		return nil
	}
	first, second := consumeUntil(t, f, "after"), consumeUntil(t, f, "after")
	if want := (Reset{"changes", "import"}); len(first) != 1 || len(second) != 1 || second[0].Key != "after" || !slices.Equal(resets, []Reset{want, want}) {
		t.Errorf("got %+v and %+v, with the resets %v", first, second, resets)
	}
}

// A counter's slot migrates back and forth while the consumer is offline. The feed's first stream is in the same slot.
func TestFeedKeepsOrderAcrossMigrations(t *testing.T) {
	t.Parallel()
	s := newLarder(t, "--cluster-enabled", "yes", "--shards", "2", "--admin-port", strconv.Itoa(freePort(t)))
	t.Cleanup(s.kill)
	db := connect(t, s)
	send := func(key string, args ...string) {
		t.Helper()
		if err := db.link.sendWithRetry(t.Context(), command{args: args, key: key}); err != nil {
			t.Fatal(args, err)
		}
	}
	send("", "FEED.CREATE", "changes")
	const counter, rounds, increments = "{changes}counter", 2, 20
	slot := hashSlot(counter)
	if got := s.ask(t, "CLUSTER", "KEYSLOT", counter); got != int64(slot) {
		t.Fatalf("CLUSTER KEYSLOT returned %v, want %d", got, slot)
	}
	for round, shard := uint64(0), slot/8192; round <= rounds; round, shard = round+1, 1-shard {
		for range increments {
			send(counter, "INCR", counter)
		}
		if round == rounds {
			break
		}
		migrate := exec.Command(s.args[0], "cluster", "migrate-slots", "--watch", "--addr", net.JoinHostPort("127.0.0.1", strconv.Itoa(s.port)), "--from", fmt.Sprint(shard+1), "--to", fmt.Sprint(2-shard), "--slots", fmt.Sprint(slot))
		if out, err := migrate.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	send(counter, "SET", counter+"last", "")
	f := db.Feed("changes", "group")
	f.Batch = 3
	streams := map[string]bool{}
	got := consumeUntil(t, f, counter+"last")
	for i, c := range got[:len(got)-1] {
		if streams[c.Stream] = true; c.Value != fmt.Sprint(i+1) {
			t.Fatalf("change %d is %+v", i+1, c)
		}
	}
	if len(got) != (rounds+1)*increments+1 || len(streams) != rounds+1 {
		t.Errorf("got %d changes from the streams %v", len(got), streams)
	}
	if flush := (Change{Event: "flush", Fields: map[string]string{"slots": fmt.Sprintf("0-0 %d-%[1]d", slot)}}); !flush.Flushes(counter) || flush.Flushes("other") {
		t.Errorf("%v does not cover exactly the slot %d", flush.Fields, slot)
	}
}
