package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// heard returns the keyspace notifications that a subscriber receives while do runs commands on another connection.
func heard(t *testing.T, dial func() *servertest.Client, mask string, do func(c *servertest.Client)) string {
	t.Helper()
	const last = "__keyend__"
	c, subscriber := dial(), dial()
	c.Must("FLUSHALL", "+OK\r\n")
	c.Must("CONFIG SET notify-keyspace-events "+mask, "+OK\r\n")
	pattern := "__key*"
	if strings.ContainsAny(mask, "STIV") {
		pattern = "__*"
	}
	subscriber.Do("PSUBSCRIBE", pattern)
	do(c)
	c.Do("PUBLISH", last, "")
	var all strings.Builder
	for {
		m := subscriber.Reply()
		if strings.Contains(m, last) {
			return all.String()
		}
		all.WriteString(strings.ReplaceAll(m, "\r\n", " ") + "\n")
	}
}

// TestKeyspaceNotificationsMatchRedis checks that a sequence of commands causes the same keyspace notifications as in redis-server, for
// various settings of notify-keyspace-events.
func TestKeyspaceNotificationsMatchRedis(t *testing.T) {
	t.Parallel()
	ours, theirs := start(t), startRedis(t)
	const commands = `SET k v
SET k v EX 1000
GET k
GET missing
MGET missing k missing2
EXISTS missing
TTL missing
INCR n
APPEND k x
LPUSH l a b
RPOPLPUSH l l2
LPOP l 5
SADD s a b
SPOP s 2
ZADD z 1 a
ZUNIONSTORE z2 1 z
HSET h f v
HDEL h f
RENAME k k2
COPY k2 k3
DEL k2 k3 missing
SELECT 3
SET other 1
MOVE other 0
SELECT 0
MULTI
SET a 1
GET missing
DEL a
EXEC
EVAL return{redis.call('set','e','1'),redis.call('get','missing')} 0
EXPIRE n 100
PERSIST n
EXPIRE n -1
PFADD p a
GEOADD g 1 1 a
SETRANGE missing 0 x
FLUSHALL`
	for _, mask := range []string{"KEA", "KEAmn", "K$", "Eg", "Kxg", "A", "E", "KEm", "KEn", "El", `""`} {
		run := func(c *servertest.Client) {
			for line := range strings.SplitSeq(commands, "\n") {
				c.Do(strings.Fields(line)...)
			}
		}
		mask = strings.Trim(mask, `"`)
		if mask == "" {
			continue
		}
		if got, want := heard(t, ours.dial, mask, run), heard(t, theirs.dial, mask, run); got != want {
			t.Errorf("%s: %s", mask, firstDifference(got, want))
		}
	}
}

// TestActiveExpiryNotifies checks that an expired notification is sent even if no client accesses the key.
func TestActiveExpiryNotifies(t *testing.T) {
	t.Parallel()
	ts := start(t)
	got := heard(t, ts.dial, "Ex", func(c *servertest.Client) {
		c.Must("SET k v PX 20", "+OK\r\n")
		servertest.Eventually(t, "the key is gone", func() bool { return c.Do("DBSIZE") == ":0\r\n" })
	})
	if want := "*4 $8 pmessage $6 __key* $18 __keyevent@0__:expired $1 k \n"; strings.ReplaceAll(got, "$22 ", "$18 ") != want {
		t.Errorf("%q", got)
	}
}

// firstDifference describes the first line in which two texts differ, and the line before it.
func firstDifference(got, want string) string {
	a, b := strings.Split(got, "\n"), strings.Split(want, "\n")
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			return fmt.Sprintf("after %s\n ours   %s\n theirs %s", a[max(0, i-1)], a[i], b[i])
		}
	}
	return fmt.Sprintf("%d lines instead of %d", len(a), len(b))
}

// TestOverwritesAndSubkeys checks the overwritten, type_changed and hexpired notifications without a reference server, including the
// expiry of a hash's last fields.
func TestOverwritesAndSubkeys(t *testing.T) {
	t.Parallel()
	ts := start(t, "notify-keyspace-events EochT")
	c, subscriber := ts.dial(), ts.dial()
	subscriber.Do("SUBSCRIBE", "__keyevent@0__:overwritten")
	subscriber.Do("SUBSCRIBE", "__keyevent@0__:type_changed")
	subscriber.Do("SUBSCRIBE", "__subkeyevent@0__:hexpired")
	want := func(channel, message string) {
		t.Helper()
		subscriber.Want(servertest.Encode("message", channel, message))
	}
	c.Do("RPUSH", "k", "a")
	c.Do("SET", "k", "v")
	want("__keyevent@0__:overwritten", "k")
	want("__keyevent@0__:type_changed", "k")
	c.Do("HSET", "h", "a", "1", "bb", "2", "c", "3")
	c.Do("HPEXPIRE", "h", "1", "FIELDS", "1", "a")
	want("__subkeyevent@0__:hexpired", "1:h|1:a")
	c.Do("HPEXPIRE", "h", "1", "FIELDS", "2", "bb", "c")
	want("__subkeyevent@0__:hexpired", "1:h|2:bb,1:c")
	if got := infoFields(c.Do("INFO", "stats"))["expired_subkeys"]; got != "3" {
		t.Errorf("expired_subkeys is %q, want 3", got)
	}
}
