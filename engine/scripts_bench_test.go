package engine

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
)

// benchedData has the scripts that create small and large values of each type for benchedCalls.
var benchedData = strings.Split(strings.TrimSpace(`
for i=1,20000 do redis.call('SET','key:'..i,i) end
for i=1,20000 do redis.call('SADD','S',i*7) redis.call('SADD','S2',i*5) redis.call('RPUSH','L','e'..i) end
for i=1,20000 do redis.call('HSET','H','f'..i,i) redis.call('ZADD','Z',i,'m'..i) redis.call('ZADD','Z2',i,'m'..i*2) end
for i=1,5000 do redis.call('XADD','X',i..'-1','f','v') redis.call('GEOADD','G',i%180,i%80,'p'..i) redis.call('PFADD','P','a'..i) end
for i=1,100 do redis.call('SADD','s',i) redis.call('RPUSH','l',i) redis.call('HSET','h',i,i) redis.call('ZADD','z',i,i) end
redis.call('XGROUP','CREATE','X','g','0') redis.call('XREADGROUP','GROUP','g','c','COUNT',2000,'STREAMS','X','>')
redis.call('SET','big',('x'):rep(1e6)) redis.call('SET','big2',('x'):rep(9e5)) redis.call('SET','long',('x'):rep(2e6)) redis.call('SET','text',('ab'):rep(1000)) redis.call('SET','text2',('ba'):rep(1000))
redis.call('JSON.SET','J','$','{"one":1,"text":"x","yes":true,"few":[],"list":['..('{"a":1,"b":"x"},'):rep(2000)..'0]}')
redis.call('BF.RESERVE','B','0.001',1000000) redis.call('CMS.INITBYDIM','C',20000,5) redis.call('CF.RESERVE','F',100000) for i=1,150000 do redis.call('CF.ADD','F',i) end redis.call('TOPK.RESERVE','T',100,500,5,0.9)
redis.call('TDIGEST.CREATE','D','COMPRESSION',2000) for i=1,12000 do redis.call('TDIGEST.ADD','D',i) end
redis.call('SET',('a'):rep(1e4),1) redis.call('SADD','names',('a'):rep(1e4)) redis.call('SET','n',1) redis.call('SET','dump',redis.call('DUMP','H'))
`), "\n")

// benchedCalls lists calls that are expensive relative to their cost in a script's budget. It covers every command that
// scripts may call.
var benchedCalls = strings.Split(strings.TrimSpace(`
GET n; SET n 1; GETSET n 1; GETDEL no; GETEX n; SETNX n 1; SETEX n 100 1; PSETEX n 100000 1; SUBSTR n 0 1; STRLEN n
INCR n; DECR n; INCRBY n 2; DECRBY n 2; INCRBYFLOAT n 1.5; INCREX n
APPEND appended x
GETRANGE big 0 -1
SETRANGE big 500000 y
APPEND big2 y
SETRANGE long 500000 y
APPEND long y
GET big
GET long
MGET key:1 key:2 key:3 key:4 key:5 key:6 key:7 key:8
MSET a 1 b 2 c 3 d 4; MSETNX a 1 b 2; MSETEX 1 a 1
LCS text text2
DELEX no; DIGEST big
BITCOUNT big
BITPOS big 1 900000
BITPOS big 1
BITCOUNT long
BITPOS long 1
BITOP NOT out big
BITOP XOR out big big big
BITFIELD n GET u8 0 SET u8 8 1; BITFIELD_RO n GET u8 0; GETBIT n 5; SETBIT n 5 1
KEYS *
KEYS *aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaab*
SCAN 0 COUNT 10000 MATCH *9*9*9*
SSCAN names 0 MATCH *aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaab*
SCAN 0; RANDOMKEY; EXISTS n; TYPE n; TOUCH n; TTL n; PTTL n; EXPIRETIME n; PEXPIRETIME n; DBSIZE
DEL no; UNLINK no; EXPIRE n 100; PEXPIRE n 100000; EXPIREAT n 99999999999; PEXPIREAT n 99999999999999; PERSIST n
RENAME n n2; RENAME n2 n; RENAMENX n n; MOVE no 1; COPY n n3 REPLACE
COPY H H3 REPLACE
DUMP H
DUMP Z
RESTORE restored 0 x REPLACE
OBJECT ENCODING n; MEMORY USAGE n
SORT L ALPHA
SORT_RO S
SORT S BY key:* GET key:*
SORT L BY nosort STORE out
SADD s 5; SREM s 500; SISMEMBER S 5; SMISMEMBER S 1 2 3; SCARD S; SPOP no; SRANDMEMBER S; SMOVE s s2 500
SRANDMEMBER S 10000
SRANDMEMBER s -10000
SMEMBERS S
SMEMBERS s
SSCAN S 0 COUNT 10000
SUNION S S2
SUNIONSTORE out S
SUNIONSTORE out S S S S S S S S
SUNIONSTORE out S S2
SINTER S S2
SINTERSTORE out S S2
SINTERCARD 2 S S2
SDIFF S S2
SDIFFSTORE out S S2
HSET h 1 2; HSETNX h 1 2; HMSET h 1 2; HGET h 1; HMGET h 1 2 3; HDEL h no; HEXISTS h 1; HLEN H; HSTRLEN h 1; HINCRBY h 1 1; HINCRBYFLOAT h 1 1
HEXPIRE h 100 FIELDS 1 no; HPEXPIRE h 100 FIELDS 1 no; HEXPIREAT h 99999999999 FIELDS 1 no; HPEXPIREAT h 99999999999999 FIELDS 1 no; HPERSIST h FIELDS 1 1
HTTL h FIELDS 1 1; HPTTL h FIELDS 1 1; HEXPIRETIME h FIELDS 1 1; HPEXPIRETIME h FIELDS 1 1; HGETDEL h FIELDS 1 no; HGETEX h FIELDS 1 1; HSETEX h FIELDS 1 1 1
SEXPIRE s 100 MEMBERS 1 no; SPEXPIRE s 100 MEMBERS 1 no; SEXPIREAT s 99999999999 MEMBERS 1 no; SPEXPIREAT s 99999999999999 MEMBERS 1 no; SPERSIST s MEMBERS 1 5
HIMPORT PAIRS hi a 1 b 2; BITRANGEINTARRAY big 0 10; BLESS SET h NO-EVICT; BLESS CLEAR h NO-EVICT; BLESS GET h; BLESS SCAN 0 NO-EVICT; STTL s MEMBERS 1 5; SPTTL s MEMBERS 1 5; SEXPIRETIME s MEMBERS 1 5; SPEXPIRETIME s MEMBERS 1 5; SADDEX s MEMBERS 1 5
HGETALL H
HGETALL h
HKEYS H
HVALS H
HSCAN H 0 COUNT 10000
HRANDFIELD H 10000 WITHVALUES
LPUSH l2 x; RPUSH l2 x; LPUSHX l2 x; RPUSHX l2 x; LPOP l2; RPOP l2; LPOP l2; RPOP l2; LLEN L; LINDEX L 10000; LSET L 10000 x; LMOVE l l LEFT RIGHT; RPOPLPUSH l l; LMPOP 1 no LEFT
LRANGE L 0 -1
LRANGE l 0 -1
LPOS L e19999
LREM L 0 no
LINSERT L BEFORE no x
LTRIM L 0 -1
ZADD z 5 5; ZINCRBY z 0 5; ZREM z no; ZSCORE Z m5; ZMSCORE Z m5 m6; ZCARD Z; ZRANK Z m5000; ZREVRANK Z m5000; ZCOUNT Z 5 10000; ZLEXCOUNT z - +; ZPOPMIN no; ZPOPMAX no; ZMPOP 1 no MIN
ZRANGE Z 0 -1
ZRANGE Z 0 -1 WITHSCORES
ZREVRANGE Z 0 -1
ZRANGEBYSCORE Z -inf +inf
ZREVRANGEBYSCORE Z +inf -inf
ZRANGEBYLEX z - +; ZREVRANGEBYLEX z + -; ZREMRANGEBYLEX no - +; ZREMRANGEBYSCORE no 1 2; ZREMRANGEBYRANK no 0 1
ZRANGESTORE out Z 0 -1
ZSCAN Z 0 COUNT 10000
ZRANDMEMBER Z 10000 WITHSCORES
ZUNION 2 Z Z2
ZUNIONSTORE out 2 Z Z2
ZINTER 2 Z Z2
ZINTERSTORE out 2 Z Z2
ZINTERCARD 2 Z Z2
ZDIFF 2 Z Z2
ZDIFFSTORE out 2 Z Z2
GEOADD G 5 5 p1; GEODIST G p1 p2; GEOPOS G p1 p2; GEOHASH G p1 p2
GEOSEARCH G FROMLONLAT 50 40 BYRADIUS 10000 km
GEOSEARCHSTORE out G FROMLONLAT 50 40 BYRADIUS 10000 km
GEORADIUS G 50 40 10000 km
GEORADIUS_RO G 50 40 10000 km
GEORADIUSBYMEMBER G p1 10000 km
GEORADIUSBYMEMBER_RO G p1 10000 km
PFADD P a1
PFCOUNT P P
PFMERGE out P P
PFDEBUG ENCODING P; PFSELFTEST
XADD X MAXLEN 5000 * f v; XLEN X; XDEL X 1-2; XTRIM X MAXLEN 5000; XSETID X 99999999999999-1; XACK X g 1-2; XINFO STREAM X; XACKDEL X g FIELDS 1 1-2; XDELEX X IDS 1 1-2
XREADGROUP GROUP g c CLAIM 0 COUNT 10 STREAMS X >; XNACK X g FAIL IDS 1 3-1; XCFGSET X IDMP-MAXSIZE 9; XADD X IDMP p i * f v; XADD X IDMPAUTO p * f v
XRANGE X - +
XREVRANGE X + -
XREAD STREAMS X 0
XPENDING X g - + 2000
XPENDING X g
XCLAIM X g c 0 2-1 JUSTID
XAUTOCLAIM X g c 0 0 COUNT 1000
XREADGROUP GROUP g c STREAMS X 0
XGROUP CREATECONSUMER X g d
JSON.GET J $..a; JSON.GET J $.list[?(@.a>100)]; JSON.MGET J J $.one; JSON.TYPE J $.list[*]; JSON.RESP J .one; JSON.OBJKEYS J; JSON.OBJLEN J; JSON.STRLEN J .text
JSON.ARRLEN J .list; JSON.ARRINDEX J .list 5; JSON.DEBUG MEMORY J; JSON.SET J $.one 2; JSON.MSET J $.one 2; JSON.MERGE J $ {"one":3}; JSON.NUMINCRBY J $..a 1
JSON.NUMMULTBY J .one 1; JSON.NUMPOWBY J $..a 1.5; JSON.TOGGLE J .yes; JSON.STRAPPEND J .text "x"; JSON.ARRAPPEND J .few 1; JSON.ARRINSERT J .few 0 1; JSON.ARRPOP J .few; JSON.ARRTRIM J .few 0 9
BF.ADD B x; BF.MADD B x y; BF.INSERT B ITEMS x; BF.RESERVE B2 0.01 1000; BF.EXISTS B x; BF.MEXISTS B x y; BF.CARD B; BF.INFO B; BF.DEBUG B; BF.SCANDUMP B 1; BF.LOADCHUNK B 2 x
CMS.INITBYDIM C2 10 2; CMS.INITBYPROB C3 0.1 0.1; CMS.INCRBY C x 1; CMS.QUERY C x; CMS.INFO C; CMS.MERGE C 1 C
TOPK.RESERVE T2 10; TOPK.ADD T x y; TOPK.INCRBY T x 100000; TOPK.QUERY T x; TOPK.COUNT T x; TOPK.LIST T; TOPK.INFO T
TDIGEST.CREATE D2; TDIGEST.ADD D 7; TDIGEST.MIN D; TDIGEST.MAX D; TDIGEST.INFO D; TDIGEST.QUANTILE D 0.5; TDIGEST.CDF D 500; TDIGEST.RANK D 500; TDIGEST.REVRANK D 500
TDIGEST.BYRANK D 500; TDIGEST.BYREVRANK D 500; TDIGEST.TRIMMED_MEAN D 0.1 0.9; TDIGEST.MERGE D3 1 D; TDIGEST.RESET D4
CF.RESERVE F2 1000; CF.ADD F x; CF.ADDNX F x; CF.INSERT F ITEMS x; CF.INSERTNX F ITEMS x y; CF.EXISTS F x; CF.MEXISTS F x y; CF.COUNT F x; CF.DEL F x; CF.INFO F; CF.DEBUG F; CF.SCANDUMP F 1; CF.LOADCHUNK F 3 xx
CF.COMPACT F
JSON.CLEAR J .none; JSON.DEL J .none; JSON.FORGET J .none
DELIFEQ no x; CACHE.LIMIT r 1 10 10 1; CL.THROTTLE r 1 10 10 1; CACHE.FETCH n; CACHE.FILL n x 1; CACHE.LOCK k t 100
BLMPOP 0 1 no LEFT; BZMPOP 0 1 no MIN; BLMOVEM l l LEFT LEFT 0; BZMOVE z z2 MIN 0
LMOVEM l l LEFT RIGHT COUNT 100 BULK; LMOVEM l l LEFT LEFT COUNT 100 OBO
SUNIONCARD 2 S names; SUNIONCARD 2 S S APPROX; SDIFFCARD 2 S s
ZMOVE z z2 BYSCORE -inf +inf; ZMOVE z2 z MAX COUNT 1000; ZMOVEMEMBER z z2 MEMBERS 2 1 2; ZMOVEMEMBER z2 z MEMBERS 2 1 2
PING; ECHO x; SELECT 0; TIME; PUBLISH a b; SPUBLISH a b
SWAPDB 0 1
FLUSHDB
FLUSHALL
`), "\n")

// notBenched lists a command that always fails in scripts, and an alias of RESTORE.
var notBenched = map[string]bool{"FUNCTION": true, "RESTORE-ASKING": true}

func callsOf(line string) (lua string) {
	for call := range strings.SplitSeq(line, "; ") {
		words := strings.Fields(call)
		for i, w := range words {
			words[i] = fmt.Sprintf("%q", w)
		}
		lua += "redis.pcall(" + strings.Join(words, ",") + ") "
	}
	return lua
}

// evalNow returns a script as the current release logs it, so that it can call the newest commands.
func evalNow(body string, args ...string) []string {
	call := append([]string{"EVAL", body, "0"}, args...)
	_, logged := command.LoggedScript(command.Lookup([]byte("EVAL")), byteArgs(call...), nil, 0, "")
	return words(logged)
}

// BenchmarkCallBudget reports how many milliseconds of CPU time a script's budget lasts if the script repeats one call.
func BenchmarkCallBudget(b *testing.B) {
	e := openTest(b, vfs.NewMem())
	defer e.close()
	for _, body := range benchedData {
		if got := e.do(evalNow(body)...); strings.HasPrefix(got, "-") {
			b.Fatal(got)
		}
	}
	cpu := func() time.Duration {
		var r syscall.Rusage
		_ = syscall.Getrusage(syscall.RUSAGE_SELF, &r)
		return time.Duration(r.Utime.Nano() + r.Stime.Nano())
	}
	for _, line := range benchedCalls {
		b.Run(line, func(b *testing.B) {
			for b.Loop() {
				took, steps := time.Duration(0), int64(0)
				for n := 1; took < 20*time.Millisecond && steps < 25_000_000; n *= 2 {
					from, before := cpu(), e.done.commands.Load()
					e.do(evalNow("for i=1,ARGV[1] do "+callsOf(line)+" end", fmt.Sprint(n))...)
					took, steps = cpu()-from, (e.done.commands.Load()-before)*50
				}
				b.ReportMetric(took.Seconds()*1000*50_000_000/float64(steps), "cpu-ms/budget")
			}
		})
	}
}

// TestBenchedCallsAreAllCommands checks that BenchmarkCallBudget covers every command that scripts may call. An unmeasured command could
// be charged far too little.
func TestBenchedCallsAreAllCommands(t *testing.T) {
	called := map[string]bool{}
	for _, line := range benchedCalls {
		for call := range strings.SplitSeq(line, "; ") {
			called[strings.Fields(call)[0]] = true
		}
	}
	for _, desc := range command.Table() {
		if !desc.Internal() && desc.Flags&command.NoScript == 0 && !called[desc.Name] && !notBenched[desc.Name] {
			t.Errorf("no call of %s is measured", desc.Name)
		}
	}
}
