package server

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/internal/test/servertest"
)

const changingCommands = `SET a 1
SET a 2 NX
INCR a
MSET a 1 b 2 c 3
MSETNX x 1 y 2
DEL a b missing
UNLINK x y
EXPIRE c 1000
RENAME c d
GET d
RPUSH l 1 2 3 4 5 6 7 8 9 1 1
LPUSHX l 0 0
LPOP l
RPOP l 2
LMPOP 1 l LEFT COUNT 2
RPUSH l x x x
LREM l 0 x
LTRIM l 0 -1
LTRIM l 1 -2
LMOVE l m LEFT LEFT
SORT l STORE sorted
HSET h a 1 b 2 c 3
HMSET h a 1 d 2
HDEL h a b missing
SADD s a b c d e f g
SADD s a
SREM s a b missing
SUNIONSTORE t s
SPOP s 2
SPOP s
SPOP s 100
ZADD z 1 a 2 b 3 c 4 d 5 e 6 f 7 g 8 h 9 i 10 j 11 k 12 l
ZADD z 1 a 0 b
ZINCRBY z 1 a
ZREM z a b missing
ZPOPMIN z 2
ZMPOP 1 z MAX COUNT 2
ZREMRANGEBYRANK z 0 1
ZREMRANGEBYSCORE z 0 100
GEOADD g 1 1 a 2 2 b
PFADD p a b c
PFADD p a
XADD x 1-1 f v
XADD x 2-1 f v
XADD x 3-1 f v
XADD x 4-1 f v
XGROUP CREATE x g 0
XGROUP CREATECONSUMER x g c
XCLAIM x g c 0 1-1 2-1 FORCE
XACK x g 1-1 2-1
XDEL x 1-1 2-1
XTRIM x MAXLEN 0
EVAL redis.call('SADD','e',1,2,3)redis.call('SET','f',1) 0
FLUSHDB`

// TestChangesAreCountedAsInRedis checks that write commands increase rdb_changes_since_last_save by the same amounts as in redis-server.
func TestChangesAreCountedAsInRedis(t *testing.T) {
	t.Parallel()
	ours, theirs := start(t).dial(), redistest.Start(t).Dial()
	changesOf := func(c *servertest.Client, line string) int {
		before := infoOf(c, "rdb_changes_since_last_save")
		c.Do(strings.Fields(line)...)
		return int(infoOf(c, "rdb_changes_since_last_save") - before)
	}
	for line := range strings.Lines(changingCommands) {
		if got, want := changesOf(ours, line), changesOf(theirs, line); got != want {
			t.Errorf("%s: %d changes, want %d", strings.TrimSpace(line), got, want)
		}
	}
}

// TestBlockingKeysOnNoKey checks that total_blocking_keys_on_nokey counts only the keys on which XREADGROUP blocks.
func TestBlockingKeysOnNoKey(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	c.Must("XGROUP CREATE s g $ MKSTREAM", "+OK\r\n")
	for _, line := range []string{"XREADGROUP GROUP g a BLOCK 0 STREAMS s >", "XREADGROUP GROUP g b BLOCK 0 STREAMS s >", "XREAD BLOCK 0 STREAMS t $", "BLPOP l 0"} {
		ts.dial().Send(servertest.Line(line))
	}
	servertest.Eventually(t, "four clients are blocked on three keys", func() bool { return infoOf(c, "blocked_clients") == 4 && infoOf(c, "total_blocking_keys") == 3 })
	if got := infoOf(c, "total_blocking_keys_on_nokey"); got != 1 {
		t.Errorf("total_blocking_keys_on_nokey is %d, want 1", got)
	}
}

// TestFragmentationRatioOfAnIdleNode checks that an idle node reports a memory fragmentation ratio between 1 and the usual alert
// threshold of 1.5.
func TestFragmentationRatioOfAnIdleNode(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	c.Must("SET k v", "+OK\r\n")
	info := infoFields(c.Do("INFO", "memory"))
	for _, field := range []string{"mem_fragmentation_ratio", "allocator_frag_ratio"} {
		if got := info[field]; len(got) != len("1.00") || got < "1.00" || got >= "1.50" {
			t.Errorf("%s is %s, want at least 1 and below the usual alert threshold of 1.5", field, got)
		}
	}
}
