package integration

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/internal/test/redistest"
)

// commandsBeforeCheckpoint run before the checkpoint. A line that contains # ends with a repeat count, and # is replaced with the iteration.
const commandsBeforeCheckpoint = `SET text "an embedded string"
SET raw "a string that is too long to be embedded in its object, so Redis calls it raw"
SET number -9223372036854775808
SET empty ""
SET "odd \x00\xff\r\n key" "odd \x00\xff\r\n value"
SET lasting x PXAT 4102444800123
SET {tag}a 1
SET {tag}b 2
SETRANGE long 299990 "the end"
SETBIT bits 1000 1
BITFIELD field SET u8 3 200 INCRBY i5 100 1
INCRBYFLOAT float 10.5
SET key:# value:# 40
SET short:# x PXAT 410244480#000 9
HSET hash:small a 1 b 2 "" ""
HSET hash:long field "a value of more than sixty-four bytes, which is too long for a packed hash of Redis's"
HSET hash:large field:# 0000000000000000000000000000000000000000000000000000000000000000 3000
PEXPIREAT hash:large 4102444800456
RPUSH list:small a b "" -5 300000
RPUSH list:large "piece # ................................................................................................" 6000
LINSERT list:large BEFORE "piece 77 ................................................................................................" inserted
SADD set:integers 3 -1 70000 9000000000
SADD set:small 3 a ""
SADD set:large member:# 2000
SADD set:many # 1500
ZADD zset:small 1 a 2.5 b -inf c +inf d 0.75 e
ZADD zset:large #.25 member:# 2000
ZADD zset:ties 0 member:# 300
MSETEX 2 both:1 a both:2 b PXAT 4102444800000
INCREX counted BYINT 5 PXAT 4102444800000
CACHE.FILL cached 0 2000000000000 value GRACE 3000000000
CACHE.FILL nothing 0 2000000000000
CACHE.LOCK locked owner 2000000000000
CACHE.LIMIT limited 10 BUCKET 1 300000000000 50 WINDOW 50 300000000000 FIXED 50 86400000
CL.THROTTLE throttled 15 1 200000000 5
PFADD log:small a b c
PFADD log:large member:# 3000
GEOADD places 13.361389 38.115556 Palermo 15.087269 37.502669 Catania
HSET hash:ends a 1 b 2 c 3
HPEXPIREAT hash:ends 4102444800001 FIELDS 1 a
HSETEX hash:ends PXAT 4102444800002 FIELDS 2 x 1 y 2
XADD events #-5 field "value #" other x 900
XGROUP CREATE events workers 0
XGROUP CREATE events idle $
XGROUP CREATECONSUMER events workers idle
XREADGROUP GROUP workers ada COUNT 500 STREAMS events >
XADD events:capped MAXLEN 3 #-1 a # 10
FUNCTION LOAD "\x23!lua name=kept\nredis.register_function('answer', function() return 42 end)"
ACL SETUSER ada on "\x239f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08" ~app:* resetchannels &news +@read
FT.CREATE kept PREFIX 1 hash: SCHEMA a NUMERIC SORTABLE b TAG field TEXT
FT.CREATE dropped SCHEMA a NUMERIC
HSET gone:hash field:# x 1000
SET gone:string x
SELECT 1
SET text "another database"
SADD set 1 2 3
SELECT 5
SET dropped x
SELECT 7
SET swapped 7
SELECT 8
SET swapped 8
SELECT 15
RPUSH last a`

// The effects of commandsAfterCheckpoint are only in the log.
const commandsAfterCheckpoint = `SELECT 0
APPEND text ", longer since"
INCR {tag}a
RENAME {tag}b {tag}c
SETRANGE long 150000 "the middle"
SETBIT bits 99999 1
PEXPIREAT text 4102444801000
PERSIST short:1
SET later:# value:# 20
HSET hash:small c 3
HINCRBY hash:small a 41
HDEL hash:large field:5
HSET hash:large field:7 "another value"
HSET hash:new a 1
LPOP list:large 3
RPUSH list:large tail
LSET list:small 1 B
LMOVE list:small list:new LEFT RIGHT
SREM set:large member:11
SADD set:integers text
SUNIONSTORE set:union set:small set:integers
SORT set:many LIMIT 0 700 STORE list:sorted
ZINCRBY zset:large 1000 member:5
ZREM zset:large member:6
ZPOPMIN zset:small
ZRANGESTORE zset:ranged zset:large 10 400
COPY zset:large zset:large DB 1
HPERSIST hash:ends FIELDS 1 x
HDEL hash:ends y
XACK events workers 0-5 1-5 2-5
XDEL events 3-5 700-5
XACKDEL events workers ACKED IDS 1 4-5
XREADGROUP GROUP workers bob COUNT 20 STREAMS events >
XCLAIM events workers bob 0 10-5 11-5
XSETID events 2000-0 ENTRIESADDED 5000 MAXDELETEDID 900-0
XTRIM events MINID 6
PFMERGE log:merged log:small log:large
EVAL "redis.call('SET', KEYS[1], ARGV[1])" 1 by:script x
FT.DROPINDEX dropped
FT.CREATE later PREFIX 1 together: SCHEMA a NUMERIC
DEL gone:hash gone:string
SET gone:soon x PX 1
MULTI
SET together:1 a
HSET together:2 a 1
SELECT 1
ZADD together:3 1 a
SELECT 0
EXEC
SELECT 5
FLUSHDB
SWAPDB 7 8`

// runCommands runs each line as a command, and fails the test on an error reply.
func runCommands(t testing.TB, conn *respConn, lines string) {
	t.Helper()
	for line := range strings.SplitSeq(lines, "\n") {
		times := 1
		if space := strings.LastIndexByte(line, ' '); strings.Contains(line, "#") {
			n, err := strconv.Atoi(line[space+1:])
			if err != nil {
				t.Fatalf("%s: %v", line, err)
			}
			line, times = line[:space], n
		}
		for i := range times {
			conn.enqueue(redistest.Words(t, strings.ReplaceAll(line, "#", strconv.Itoa(i)))...)
		}
		if err := conn.flush(); err != nil {
			t.Fatal(err)
		}
		for range times {
			if reply, err := conn.readReply(); err != nil || reply[0] == '-' {
				t.Fatalf("%s: %s, %v", line, reply, err)
			}
		}
	}
}

// writeNode writes a standalone node's data with a release binary, and kills the node.
func writeNode(t testing.TB, program string) (dir, listing string) {
	t.Helper()
	s := newLarder(t, t.TempDir(), "--cluster-port", "-1", "--admin-port", "-1")
	s.Program = program
	s.Start()
	conn := connect(t, s)
	conn.want(t, "+OK\r\n", "DEBUG", "SET-ACTIVE-EXPIRE", "0") // keeps expired keys in the files
	runCommands(t, conn, commandsBeforeCheckpoint)
	conn.save(t)
	runCommands(t, conn, commandsAfterCheckpoint)
	time.Sleep(10 * time.Millisecond) // lets gone:soon expire
	s.Kill()
	s.Start() // gives the log entries of two terms
	conn = connect(t, s)
	conn.want(t, "+OK\r\n", "SET", "another start", "x")
	s.Kill()
	s.Start()
	listing = formatListing(t, s)
	s.Kill()
	return s.Dir, listing
}

// writeMember writes a cluster's data with a release binary: three members, two shards, and a third shard that receives slots from both.
func writeMember(t testing.TB, program string) (dir, listing string) {
	t.Helper()
	members := formCluster(t, newMembers(t, program, 3, "--cluster-enabled", "yes", "--shards", "2"))
	c := redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrsOf(members), ClusterStateReloadInterval: slotMapReloadInterval})
	defer c.Close()
	write := func(from, to int) {
		t.Helper()
		for i := from; i < to; i++ {
			id := strconv.Itoa(i)
			for _, args := range [][]any{
				{"SET", "key:" + id, "value:" + id, "PXAT", 4102444800000 + i},
				{"HSET", "hash:" + id, "a", i, "b", strings.Repeat("b", i)},
				{"RPUSH", "list:" + id, i, i + 1, "x"},
				{"SADD", "set:" + id, i, "x"},
				{"ZADD", "zset:" + id, i, "x", 1, "y"},
				{"XADD", "stream:" + id, "1-" + strconv.Itoa(i+1), "a", i},
			} {
				eventually(t, fmt.Sprint(args), func() bool { return c.Do(t.Context(), args...).Err() == nil })
			}
		}
	}
	write(0, 60)
	runCommands(t, connect(t, members[0]), "FT.CREATE kept PREFIX 1 hash: SCHEMA a NUMERIC") // the third shard gets it with its slots
	mustClusterCLI(t, members[0], "add-shards", "1")
	mustClusterCLI(t, members[0], "wait", "--settled", "--timeout", waitTimeout.String())
	mustClusterCLI(t, members[0], "migrate-slots", "--from", "1", "--to", "3", "--slots", "0-2729", "--watch")
	for _, n := range members {
		connect(t, n).save(t)
	}
	mustClusterCLI(t, members[0], "migrate-slots", "--from", "2", "--to", "3", "--slots", "13654-16383", "--watch")
	write(60, 90)
	awaitSettled(t, members[0], 3)
	listing = formatListing(t, members...)
	for _, n := range members {
		n.Kill()
	}
	return members[2].Dir, listing
}
