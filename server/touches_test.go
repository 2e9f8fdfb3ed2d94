package server

import (
	"strings"
	"testing"
)

// touches lists, before "=>", commands that create the key k, and after it a command that another client runs while k is watched. Most
// change nothing.
const touches = `
SET k v => GETEX k PERSIST
SET k v EX 100 => GETEX k PERSIST
SET k v => GETEX k EX 100
SET k v => GETEX k
SET k v => PERSIST k
SET k v => SET k v
SET k v => SET k v NX
SET l v => SET k v PXAT 1
SET k v => SET k v PXAT 1
SET k v => SETNX k w
SET k v => MSETNX k w l x
SET k v => APPEND k ""
SET k v => SETRANGE k 0 ""
SET k v => GETSET k v
SET k 1 => INCRBY k 0
SET k v => EXPIRE k 100
SET k v => EXPIRE k 100 XX
SET k v => TOUCH k
SET k v => RENAMENX k k
SET k v => RENAME k k
SET k v => COPY k l
SET l v => COPY l k
SET k v => DEL l
RPUSH k a => RPOPLPUSH k k
RPUSH k a => LMOVE k k LEFT LEFT
RPUSH k a b => LMOVE k k LEFT LEFT
RPUSH k a b => LMOVE k k LEFT RIGHT
RPUSH k a => LTRIM k 0 -1
RPUSH k a => LSET k 0 a
RPUSH k a => LREM k 0 b
RPUSH k a => LINSERT k BEFORE b c
RPUSH k a => LPUSHX k b
RPUSH l a => LPUSHX k b
RPUSH k a => LPOP k 0
RPUSH k a => SORT k ALPHA
RPUSH k a => SORT nosuch STORE k
RPUSH l a => SORT nosuch STORE k
HSET k f v => HSET k f v
HSET k f v => HSETNX k f w
HSET k f v => HDEL k g
HSET k f 1 => HINCRBY k f 0
SADD k a => SADD k a
SADD k a => SREM k b
SADD k a => SMOVE k k a
SADD k a => SMOVE k l b
SADD k a => SPOP k 0
SADD k a => SDIFFSTORE k k nosuch
SADD l a => SDIFFSTORE k nosuch l
ZADD k 1 a => ZADD k 1 a
ZADD k 1 a => ZADD k NX 2 a
ZADD k 1 a => ZADD k GT 0 a
ZADD k 1 a => ZINCRBY k 0 a
ZADD k 1 a => ZREM k b
ZADD k 1 a => ZREMRANGEBYSCORE k 5 6
ZADD k 1 a => ZPOPMIN k 0
ZADD l 1 a => ZRANGESTORE k l 5 6
ZADD k 1 a => ZUNIONSTORE k 1 k
XADD k 1-1 f v => XADD k 2-1 f v
XADD k 1-1 f v => XADD k NOMKSTREAM MAXLEN 1 2-1 f v
XADD k 1-1 f v => XDEL k 1-1
XADD k 1-1 f v => XDEL k 5-1
XADD k 1-1 f v => XTRIM k MAXLEN 0
XADD k 1-1 f v => XTRIM k MAXLEN 5
XADD k 1-1 f v => XSETID k 5-1
XADD k 1-1 f v => XGROUP CREATE k g 0
XADD l 1-1 f v => XGROUP CREATE k g 0 MKSTREAM
XGROUP CREATE k g 0 MKSTREAM => XGROUP SETID k g $
XGROUP CREATE k g 0 MKSTREAM => XGROUP DESTROY k g
XGROUP CREATE k g 0 MKSTREAM => XGROUP CREATECONSUMER k g c
XGROUP CREATE k g 0 MKSTREAM ; XGROUP CREATECONSUMER k g c => XGROUP DELCONSUMER k g c
XGROUP CREATE k g 0 MKSTREAM => XREADGROUP GROUP g c STREAMS k >
XGROUP CREATE k g 0 MKSTREAM ; XADD k 1-1 f v => XREADGROUP GROUP g c STREAMS k >
XGROUP CREATE k g 0 MKSTREAM ; XADD k 1-1 f v ; XREADGROUP GROUP g c STREAMS k > => XREADGROUP GROUP g c STREAMS k 0
XGROUP CREATE k g 0 MKSTREAM ; XADD k 1-1 f v ; XREADGROUP GROUP g c STREAMS k > => XACK k g 1-1
XGROUP CREATE k g 0 MKSTREAM ; XADD k 1-1 f v ; XREADGROUP GROUP g c STREAMS k > => XCLAIM k g d 0 1-1
XGROUP CREATE k g 0 MKSTREAM ; XADD k 1-1 f v ; XREADGROUP GROUP g c STREAMS k > => XAUTOCLAIM k g d 0 0
`

// TestWatchConflictsMatchRedis checks that the same commands of another client abort a WATCH as in redis-server, especially writes that
// change nothing.
func TestWatchConflictsMatchRedis(t *testing.T) {
	t.Parallel()
	theirs, ours := startRedis(t), start(t)
	a, b := theirs.dial(), ours.dial()
	otherA, otherB := theirs.dial(), ours.dial()
	for l := range strings.Lines(strings.TrimSpace(touches)) {
		setup, touch, _ := strings.Cut(strings.TrimSpace(l), " => ")
		words := strings.Fields(touch)
		for i := range words {
			if words[i] == `""` {
				words[i] = ""
			}
		}
		var got [2]string
		for i, c := range []struct {
			watching, other interface{ Do(args ...string) string }
		}{{a, otherA}, {b, otherB}} {
			c.other.Do("FLUSHALL")
			for command := range strings.SplitSeq(setup, " ; ") {
				c.other.Do(strings.Fields(command)...)
			}
			c.watching.Do("WATCH", "k")
			c.other.Do(words...)
			c.watching.Do("MULTI")
			c.watching.Do("PING")
			got[i] = c.watching.Do("EXEC")
		}
		if got[0] != got[1] {
			t.Errorf("%s, then %s: EXEC returned %q, and in redis-server %q", setup, touch, got[1], got[0])
		}
	}
}
