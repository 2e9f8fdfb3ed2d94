package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

// Runs commands of all families through go-redis, in both protocols, and checks the decoded results. Other tests compare the raw replies
// with redis-server's.
func TestClientLibrary(t *testing.T) {
	t.Parallel()
	s := startLarder(t)
	for _, protocol := range []int{2, 3} {
		t.Run(fmt.Sprintf("RESP%d", protocol), func(t *testing.T) {
			client := redis.NewClient(&redis.Options{Addr: s.Addr(), Protocol: protocol, MaxRetries: -1, ClientName: "suite", ReadTimeout: waitTimeout})
			defer client.Close()
			r := &clientSuite{t: t, ctx: context.Background(), client: client}
			r.noError(client.FlushAll(r.ctx).Err())
			t.Run("strings", r.strings)
			t.Run("bitmaps", r.bitmaps)
			t.Run("keys", r.keys)
			t.Run("expiry", r.expiry)
			t.Run("scan", r.scan)
			t.Run("dump", r.dump)
			t.Run("pipeline", r.pipeline)
			t.Run("server", r.server)
		})
	}
}

// clientSuite has one subtest for each family of commands.
type clientSuite struct {
	t      *testing.T
	ctx    context.Context
	client *redis.Client
}

func (r *clientSuite) noError(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Error(err)
	}
}

// wantResult returns a function that fails the test unless got equals want and err is nil.
func wantResult[T comparable](t *testing.T, want T) func(got T, err error) {
	return func(got T, err error) {
		t.Helper()
		if err != nil || got != want {
			t.Errorf("got %v, %v; want %v", got, err, want)
		}
	}
}

func (r *clientSuite) strings(t *testing.T) {
	ctx, c := r.ctx, r.client
	wantResult(t, "OK")(c.Set(ctx, "s", "hello", 0).Result())
	wantResult(t, "hello")(c.Get(ctx, "s").Result())
	if err := c.Get(ctx, "missing").Err(); !errors.Is(err, redis.Nil) {
		t.Errorf("GET of a missing key returned %v, want redis.Nil", err)
	}
	wantResult(t, "hello")(c.SetArgs(ctx, "s", "world", redis.SetArgs{Mode: "XX", Get: true}).Result())
	wantResult[int64](t, 11)(c.Append(ctx, "s", " again").Result())
	wantResult(t, "world")(c.GetRange(ctx, "s", 0, 4).Result())
	wantResult[int64](t, 11)(c.SetRange(ctx, "s", 0, "W").Result())
	wantResult[int64](t, 11)(c.StrLen(ctx, "s").Result())
	wantResult[int64](t, 42)(c.IncrBy(ctx, "n", 42).Result())
	wantResult[int64](t, 41)(c.Decr(ctx, "n").Result())
	wantResult(t, 41.5)(c.IncrByFloat(ctx, "n", 0.5).Result())
	wantResult(t, "OK")(c.MSet(ctx, "a", "1", "b", "2").Result())
	values, err := c.MGet(ctx, "a", "missing", "b").Result()
	if err != nil || !slices.Equal(values, []any{"1", nil, "2"}) {
		t.Errorf("MGET = %v, %v; want [1 <nil> 2]", values, err)
	}
	wantResult(t, false)(c.MSetNX(ctx, "b", "3", "c", "3").Result())
	wantResult(t, "1")(c.GetDel(ctx, "a").Result())
	start := time.Now()
	wantResult(t, "2")(c.GetEx(ctx, "b", time.Hour).Result())
	if left, err := c.TTL(ctx, "b").Result(); err != nil || left > time.Hour || left < time.Hour-time.Since(start)-600*time.Millisecond { // TTL is rounded
		t.Errorf("TTL = %v, %v, want about an hour", left, err)
	}
	wantResult(t, true)(c.SetNX(ctx, "once", "x", time.Minute).Result())
	lcs, err := c.LCS(ctx, &redis.LCSQuery{Key1: "s", Key2: "b"}).Result()
	if err != nil || lcs.MatchString != "" {
		t.Errorf("LCS = %+v, %v; want an empty match", lcs, err)
	}
}

func (r *clientSuite) bitmaps(t *testing.T) {
	ctx, c := r.ctx, r.client
	wantResult[int64](t, 0)(c.SetBit(ctx, "bits", 100, 1).Result())
	wantResult[int64](t, 1)(c.GetBit(ctx, "bits", 100).Result())
	wantResult[int64](t, 1)(c.BitCount(ctx, "bits", nil).Result())
	wantResult[int64](t, 100)(c.BitPos(ctx, "bits", 1).Result())
	wantResult[int64](t, 13)(c.BitOpNot(ctx, "inverted", "bits").Result())
	wantResult[int64](t, 103)(c.BitCount(ctx, "inverted", &redis.BitCount{Start: 0, End: -1}).Result())
	fields, err := c.BitField(ctx, "field", "SET", "u8", "#1", "255", "OVERFLOW", "FAIL", "INCRBY", "u8", "#1", "1", "GET", "u4", "8").Result()
	if err == nil || !errors.Is(err, redis.Nil) {
		r.noError(err)
	}
	if len(fields) != 3 || fields[2] != 15 {
		t.Errorf("BITFIELD = %v, want three results that end with 15", fields)
	}
}

func (r *clientSuite) keys(t *testing.T) {
	ctx, c := r.ctx, r.client
	wantResult(t, "OK")(c.MSet(ctx, "{k}1", "1", "{k}2", "2").Result())
	wantResult[int64](t, 2)(c.Exists(ctx, "{k}1", "{k}2", "{k}3").Result())
	wantResult(t, "string")(c.Type(ctx, "{k}1").Result())
	wantResult(t, "OK")(c.Rename(ctx, "{k}1", "{k}3").Result())
	wantResult(t, false)(c.RenameNX(ctx, "{k}2", "{k}3").Result())
	wantResult[int64](t, 1)(c.Copy(ctx, "{k}3", "{k}4", 0, false).Result())
	wantResult[int64](t, 2)(c.Touch(ctx, "{k}3", "{k}4").Result())
	wantResult(t, "int")(c.ObjectEncoding(ctx, "{k}4").Result())
	wantResult(t, true)(c.Move(ctx, "{k}4", 9).Result())
	keys, err := c.Keys(ctx, "{k}*").Result()
	slices.Sort(keys)
	if err != nil || !slices.Equal(keys, []string{"{k}2", "{k}3"}) {
		t.Errorf("KEYS = %v, %v; want [{k}2 {k}3]", keys, err)
	}
	if key, err := c.RandomKey(ctx).Result(); err != nil || key == "" {
		t.Errorf("RANDOMKEY = %q, %v; want a key", key, err)
	}
	wantResult[int64](t, 2)(c.Unlink(ctx, "{k}2", "{k}3", "{k}4").Result())
	wantResult[int64](t, 0)(c.Del(ctx, "{k}2").Result())
}

func (r *clientSuite) expiry(t *testing.T) {
	ctx, c := r.ctx, r.client
	r.noError(c.Set(ctx, "e", "x", 0).Err())
	wantResult[time.Duration](t, -1)(c.TTL(ctx, "e").Result())
	wantResult(t, true)(c.Expire(ctx, "e", time.Hour).Result())
	wantResult(t, false)(c.ExpireGT(ctx, "e", time.Minute).Result())
	wantResult(t, true)(c.ExpireLT(ctx, "e", time.Minute).Result())
	wantResult(t, true)(c.PExpireAt(ctx, "e", time.UnixMilli(4102444800123)).Result())
	wantResult(t, 4102444800123*time.Millisecond)(c.PExpireTime(ctx, "e").Result())
	wantResult(t, true)(c.Persist(ctx, "e").Result())
	r.noError(c.Set(ctx, "short", "x", 20*time.Millisecond).Err())
	eventually(t, "a key with a TTL of 20 ms expires", func() bool { return errors.Is(c.Get(ctx, "short").Err(), redis.Nil) })
}

func (r *clientSuite) scan(t *testing.T) {
	ctx, c := r.ctx, r.client
	want := map[string]bool{}
	pipe := c.Pipeline()
	for i := range 2000 {
		key := fmt.Sprintf("scan:%d", i)
		want[key] = true
		pipe.Set(ctx, key, i, 0)
	}
	_, err := pipe.Exec(ctx)
	r.noError(err)
	iter := c.ScanType(ctx, 0, "scan:*", 50, "string").Iterator()
	for key := range iter.Vals(ctx) {
		if !want[key] {
			t.Fatalf("SCAN returned %q, which is unknown or a duplicate", key)
		}
		delete(want, key)
	}
	r.noError(iter.Err())
	if len(want) > 0 {
		t.Errorf("SCAN missed %d keys", len(want))
	}
}

func (r *clientSuite) dump(t *testing.T) {
	ctx, c := r.ctx, r.client
	r.noError(c.Set(ctx, "dumped", strings.Repeat("abc", 1000), 0).Err())
	payload, err := c.Dump(ctx, "dumped").Result()
	r.noError(err)
	wantResult(t, "OK")(c.Restore(ctx, "restored", time.Hour, payload).Result())
	wantResult(t, strings.Repeat("abc", 1000))(c.Get(ctx, "restored").Result())
	if err := c.Restore(ctx, "restored", 0, payload).Err(); err == nil || !strings.HasPrefix(err.Error(), "BUSYKEY") {
		t.Errorf("RESTORE of an existing key returned %v, want BUSYKEY", err)
	}
}

func (r *clientSuite) pipeline(t *testing.T) {
	ctx, c := r.ctx, r.client
	var cmds []*redis.IntCmd
	_, err := c.Pipelined(ctx, func(pipe redis.Pipeliner) error {
		for range 5000 {
			cmds = append(cmds, pipe.Incr(ctx, "pipelined"))
		}
		return nil
	})
	r.noError(err)
	for i, cmd := range cmds {
		if cmd.Val() != int64(i+1) {
			t.Fatalf("reply %d of the pipeline is %d, want %d", i, cmd.Val(), i+1)
		}
	}
}

func (r *clientSuite) server(t *testing.T) {
	ctx, c := r.ctx, r.client
	wantResult(t, "PONG")(c.Ping(ctx).Result())
	wantResult(t, "echo")(c.Echo(ctx, "echo").Result())
	wantResult(t, "suite")(c.ClientGetName(ctx).Result())
	info, err := c.Info(ctx, "server").Result()
	if err != nil || !strings.Contains(info, "redis_version:7.4.0") || !strings.Contains(info, "larder_version:") {
		t.Errorf("INFO = %s, %v; want redis_version:7.4.0 and larder_version", info, err)
	}
	commands, err := c.Command(ctx).Result()
	if err != nil || commands["get"] == nil || !commands["get"].ReadOnly {
		t.Errorf("COMMAND describes GET as %+v, %v; want a read-only command", commands["get"], err)
	}
	r.noError(c.ConfigSet(ctx, "slowlog-max-len", "64").Err())
	values, err := c.ConfigGet(ctx, "slowlog-max-len").Result()
	if err != nil || values["slowlog-max-len"] != "64" {
		t.Errorf("CONFIG GET = %v, %v; want slowlog-max-len 64", values, err)
	}
	if at, err := c.Time(ctx).Result(); err != nil || time.Since(at).Abs() > time.Hour {
		t.Errorf("TIME = %v, %v; want about %v", at, err, time.Now())
	}
	for end := time.Now().Add(30 * time.Second); ; time.Sleep(time.Millisecond) { // a save may be in progress
		err := c.BgSave(ctx).Err()
		if err == nil || !strings.Contains(err.Error(), "already in progress") || time.Now().After(end) {
			r.noError(err)
			return
		}
	}
}
