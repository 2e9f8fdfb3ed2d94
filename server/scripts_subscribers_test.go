package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// TestScriptsCountSubscribersAsRedisDoes checks that PUBLISH and PUBSUB in scripts, functions and transactions return the same
// subscriber counts as in redis-server.
func TestScriptsCountSubscribersAsRedisDoes(t *testing.T) {
	t.Parallel()
	const body = `local c = 'ne' .. 'ws'
		return {redis.call('PUBLISH', c, 1), redis.call('PUBLISH', 'nobody', 1), redis.call('PUBLISH', 'other', 1), redis.call('SPUBLISH', c, 1),
			redis.call('PUBSUB', 'NUMSUB', c, 'nobody'), redis.call('PUBSUB', 'SHARDNUMSUB', c), redis.call('PUBSUB', 'NUMPAT'),
			redis.call('PUBSUB', 'CHANNELS', 'n*'), redis.call('PUBSUB', 'SHARDCHANNELS'),
			redis.pcall('PUBSUB').err, redis.pcall('PUBSUB', 'NUMPAT', 1).err, redis.pcall('PUBSUB', 'NOSUCH').err ~= nil}`
	run := func(dial func() *servertest.Client) (replies []string) {
		c := dial()
		c.Do("FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('count', function() "+body+" end)")
		for _, subscription := range []string{"PING", "SUBSCRIBE news", "SUBSCRIBE news", "PSUBSCRIBE n*", "SSUBSCRIBE news"} {
			c.Do("MULTI")
			c.Do("EVAL", body, "0")
			dial().Do(strings.Fields(subscription)...) // between queueing and EXEC
			replies = append(replies, c.Do("EXEC"), c.Do("EVAL", body, "0"), c.Do("FCALL", "count", "0"),
				c.Do("EVAL_RO", "return redis.call(unpack(ARGV))", "0", "pubsub", "numsub", "news", "other"))
		}
		return replies
	}
	got, want := run(start(t).dial), run(startRedis(t).dial)
	for i := range want {
		if got[i] != want[i] {
			t.Errorf("reply %d:\n got %q\nwant %q", i, got[i], want[i])
		}
	}
}

// TestScriptsNeverMissASubscriber checks that a script's PUBLISH never returns 0 for a channel with subscribers, even if there are too
// many subscriptions to store exact counts in the log entry.
func TestScriptsNeverMissASubscriber(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		command string
		names   int
		length  int
		want    string // for an argument with subscribers, one without, and the same two computed by the script
	}{
		{"SUBSCRIBE", 20, 10, "2 0 2 0"},
		{"SUBSCRIBE", 20, 200, "2 0 1 1"},
		{"SUBSCRIBE", 300, 10, "2 0 1 1"},
		{"PSUBSCRIBE", 300, 10, "1 1 1 1"},
	} {
		ts := start(t)
		name := func(i int) string { return fmt.Sprintf("%0*d", test.length, i) }
		listener := ts.dial()
		for i := range test.names {
			listener.Do(test.command, name(i))
		}
		ts.dial().Do(test.command, name(0))
		ts.dial().Do(test.command, name(1))
		const script = `local function count(c) return redis.call('PUBLISH', c, 'm') end
			return table.concat({count(ARGV[1]), count(ARGV[2]), count(ARGV[3] .. '1'), count(ARGV[3] .. 'x')}, ' ')`
		c := ts.dial()
		if got := c.Do("EVAL", script, "0", name(0), "nobody", name(1)[:test.length-1]); got != servertest.Bulk(test.want) {
			t.Errorf("%+v: got %q", test, got)
		}
		if got := c.Do("EVAL", "return redis.call('PUB' .. 'LISH', ARGV[1], 'm')", "0", name(2)); got != ":1\r\n" {
			t.Errorf("%+v: a script that computes the command's name got %q", test, got)
		}
	}
}
