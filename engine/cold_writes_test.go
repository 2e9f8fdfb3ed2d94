package engine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/test/long"
)

const (
	coldRepeats     = 48   // of the part of a command that is in brackets
	manyColdMembers = 6000 // about 170 leaves in each tree
)

// openColdKeys returns an engine with large collections and small keys of every kind, none of which is in memory.
func openColdKeys(t *testing.T, fs vfs.FS) *testEngine {
	e := openTest(t, fs)
	bulk := map[string][]string{}
	add := func(prefix string, args ...string) {
		if bulk[prefix] == nil {
			bulk[prefix] = strings.Fields(prefix)
		}
		bulk[prefix] = append(bulk[prefix], args...)
	}
	timed := fmt.Sprint(" ", manyColdMembers)
	for i := range manyColdMembers {
		element, n := coldElement(i), fmt.Sprint(i)
		add("HSET hash", element, "1")
		add("HSETEX timedhash EX 1000 FIELDS"+timed, element, "1")
		add("SADD set", element)
		add("SADD set2", element)
		add("SADDEX timedset EX 1000 MEMBERS"+timed, element)
		add("ZADD zset", n, element)
		add("ZADD lex", "0", element)
		add("GEOADD geo", fmt.Sprint(float64(i)/1000), "1", element)
		add("RPUSH list", element)
		e.do("XADD", "stream", fmt.Sprint(i+1), "field", element)
	}
	for i := range coldRepeats {
		n := fmt.Sprint(i)
		add("RPUSH numbers", n)
		for _, line := range []string{"SET string# 1", "SADD set# #", "ZADD zset# 1 #", "PFADD hll# #", "JSON.SET json# $ 1", "CMS.INITBYDIM cms# 10 2", "TDIGEST.CREATE digest#"} {
			e.do(strings.Fields(strings.ReplaceAll(line, "#", n))...)
		}
	}
	for _, args := range bulk {
		if got := e.do(args...); strings.HasPrefix(got, "-") {
			t.Fatalf("%s: %s", args[0], got)
		}
	}
	for _, line := range []string{"XGROUP CREATE stream all 0", "XGROUP CREATE stream none 0", "XREADGROUP GROUP all a STREAMS stream >",
		"BF.RESERVE bloom 0.001 2000000", "CF.RESERVE cuckoo 2000000", "CMS.INITBYDIM sketch 200000 4", "TOPK.RESERVE top 10 100000 4 0.9", "CMS.INITBYDIM cms 10 2"} {
		e.do(strings.Fields(line)...)
	}
	e.do("SET", "long", strings.Repeat("x", 3<<20))
	for _, prefix := range []string{"BF.MADD bloom", "CF.INSERT cuckoo ITEMS", "TOPK.ADD top"} { // so that all pieces are stored
		e.do(append(strings.Fields(prefix), bulk["SADD set"][2:]...)...)
	}
	e.do(append([]string{"CMS.INCRBY", "sketch"}, bulk["HSET hash"][2:]...)...)
	e.commit()
	return e
}

// expandCold repeats the part of a command that is in brackets. Within it, # is the number of the repetition, and @ and %
// are an element and its number, which lie in a different leaf each time.
func expandCold(text string) []string {
	before, rest, _ := strings.Cut(text, "[")
	part, after, _ := strings.Cut(rest, "]")
	for i := range coldRepeats {
		n := (i + 1) * 113 % manyColdMembers
		before += strings.NewReplacer("#", fmt.Sprint(i), "@", coldElement(n), "%", fmt.Sprint(n)).Replace(part) + " "
	}
	return strings.Fields(strings.ReplaceAll(before+after, "_N", fmt.Sprint(coldRepeats)))
}

// coldWrites has the write commands that may need any number of cold keys or nodes. Each example needs about coldRepeats or more.
// SPOP is missing for a set with member TTLs, of which it still reads one leaf at a time.
var coldWrites = []string{
	"MSET [string# 2]", "MSETNX [string# 2]", "MSETEX _N [string# 2] EX 100", "DEL [string#]", "UNLINK [set#]", "BITOP OR out [string#]",
	"PFMERGE out [hll#]", "JSON.MSET [json# $ 2]", "CMS.MERGE cms _N [cms#]", "TDIGEST.MERGE out _N [digest#]",
	"SUNIONSTORE out [set#]", "SINTERSTORE out [set#]", "SDIFFSTORE out [set#]", "ZUNIONSTORE out _N [zset#]", "ZMPOP _N [zset#] MIN",
	"SORT numbers BY string* STORE out", "SORT numbers GET string* STORE out", "SORT list ALPHA STORE out", "COPY hash out", "COPY long out",

	"HSET hash [@ 2]", "HMSET hash [@ 2]", "HDEL hash [@]", "HDEL timedhash [@]", "HGETDEL hash FIELDS _N [@]", "HSETEX hash EX 5 FIELDS _N [@ 2]",
	"HGETEX timedhash EX 5 FIELDS _N [@]", "HEXPIRE timedhash 5 FIELDS _N [@]", "HPERSIST timedhash FIELDS _N [@]",

	"SADD set [@x]", "SREM set [@]", "SREM timedset [@]", "SADDEX timedset EX 5 MEMBERS _N [@]", "SEXPIRE timedset 5 MEMBERS _N [@]",
	"SPERSIST timedset MEMBERS _N [@]", "SPOP set _N", "SPOP set 5900",
	"SUNIONSTORE out set set2", "SINTERSTORE out set set2", "SDIFFSTORE out set set2",

	"ZADD zset [%.5 @]", "ZREM zset [@]", "ZPOPMIN zset _N", "ZPOPMAX zset _N", "ZMPOP 1 zset MIN COUNT _N", "ZREMRANGEBYRANK zset 100 148",
	"ZREMRANGEBYSCORE zset 100 148", "ZREMRANGEBYLEX lex - (" + coldElement(coldRepeats), "ZRANGESTORE out zset 0 2000",
	"ZUNIONSTORE out 2 zset lex", "ZINTERSTORE out 2 zset lex", "ZDIFFSTORE out 2 zset lex",
	"GEOADD geo [2 0.% @]", "GEOSEARCHSTORE out geo FROMLONLAT 3 1 BYRADIUS 200 km",

	"LPOP list 2000", "RPOP list 2000", "LMPOP 1 list LEFT COUNT 2000", "LTRIM list 1000 -1000", "LTRIM list 3000 -1", "LREM list 0 absent",
	"LINSERT list BEFORE " + coldElement(5000) + " x", "LMOVEM list out LEFT RIGHT COUNT 2000 BULK",

	"XDEL stream [%]", "XDELEX stream DELREF IDS _N [%]", "XACK stream all [%]", "XACKDEL stream all IDS _N [%]", "XCLAIM stream all b 0 [%]",
	"XNACK stream all FAIL IDS _N [%]", "XAUTOCLAIM stream all b 0 0 COUNT 300", "XREADGROUP GROUP none a COUNT 2000 STREAMS stream >",
	"XTRIM stream MAXLEN 4500", "XTRIM stream MAXLEN 3000", "XADD stream MAXLEN 4500 * field x", "XGROUP DESTROY stream all", "XGROUP DELCONSUMER stream all a",

	"SETRANGE long 0 " + strings.Repeat("y", 1<<20), "BITFIELD long [SET u8 %000 1]", "BITOP NOT out long",
	"BF.MADD bloom [x#]", "BF.INSERT bloom ITEMS [x#]", "CF.INSERT cuckoo ITEMS [x#]", "CMS.INCRBY sketch [x# 1]", "TOPK.ADD top [x#]",
}

// Apply must not read the cold keys or nodes of one command one after the other. Reading ahead must change no result.
func TestColdWritesRarelyWait(t *testing.T) {
	long.Test(t, "runs every write with many elements on two engines")
	const allowed = coldRepeats / 2
	fs := vfs.NewMem()
	openColdKeys(t, fs).close()
	for n, text := range coldWrites {
		if n%long.Or(1, 5) != 0 {
			continue
		}
		args := expandCold(text)
		var replies, values [2]string
		for i, isCold := range []bool{true, false} {
			clone := vfs.NewMem()
			if _, err := vfs.Clone(fs, clone, "db", "db"); err != nil {
				t.Fatal(err)
			}
			e := openTest(t, clone)
			e.Keys().PauseSlotFills(isCold) // otherwise the first miss loads a whole collection
			if replies[i] = e.do(args...); strings.HasPrefix(replies[i], "-") {
				t.Errorf("%.50s: %s", text, replies[i])
			}
			name := command.Lookup([]byte(args[0])).Name
			if waits := e.Keys().BlockingReads()[name]; waits > allowed || waits != e.Keys().ColdReads().Blocking {
				t.Errorf("%.50s: Apply waited %d times, of %d in all; want at most %d", text, waits, e.Keys().ColdReads().Blocking, allowed)
			}
			e.Keys().PauseSlotFills(false)
			values[i] = e.do("DUMP", "out") + e.do("DUMP", args[1]) + e.do("DUMP", args[2])
			e.close()
		}
		if replies[0] != replies[1] || values[0] != values[1] {
			t.Errorf("%.50s: the cold engine has other values, or the reply %.80q instead of %.80q", text, replies[0], replies[1])
		}
	}
}
