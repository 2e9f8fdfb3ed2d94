package server

import (
	"math"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
)

// newerCommands are templates of the commands and options that Redis 7.0 lacks, and of commands that set up and show their state. {a|b}
// is a choice. TTLs are far away or past, so no reply depends on timing.
var newerCommands = strings.Split(strings.NewReplacer(
	"FIELDLIST", "FIELDS {1 a|1 b|2 a b|2 c a|3 a b c|2 a a}",
	"CONDITION", "{||NX|XX|GT|LT}",
	"EXPIRY", "{EX 900000|PX 800000000|EXAT 4000000000|PXAT 5000000000000}",
	"IDLIST", "IDS {1 1-1|1 2-1|2 1-1 3-1|2 2-1 2-1|1 9-9}",
	"REFS", "{|KEEPREF|DELREF|ACKED}",
	"DIGESTS", "{65cd25028f98f158|0000000000000000|65CD25028F98F158|abc}",
).Replace(strings.TrimSpace(`
HSET h {a|b|c} 1 {a|b|c} 2
HMGET h a b c
{HEXPIRE h 700000|HEXPIRE h 0|HPEXPIRE h 600000000|HEXPIREAT h 4100000000|HPEXPIREAT h 4200000000000|HEXPIREAT h 77} CONDITION FIELDLIST
{HTTL|HPTTL|HEXPIRETIME|HPEXPIRETIME|HPERSIST|HGETDEL} h FIELDLIST
HGETEX h {|EXPIRY|PERSIST|PXAT 77} FIELDLIST
HSETEX h {|FNX|FXX} {|EXPIRY|KEEPTTL|PXAT 77} FIELDS {1 a 5|2 b 6 c 7}
HSCAN h 0 MATCH {a|b} NOVALUES
SET k {1|2|1.5|text|9223372036854775807}
SET k {1|2} {IFEQ 1|IFNE 1} {|GET} {|EXPIRY|KEEPTTL}
SET k {1|2} {IFDEQ|IFDNE} DIGESTS {|EXPIRY|KEEPTTL}
DELEX k {|IFEQ 1|IFNE 1|IFDEQ DIGESTS|IFDNE DIGESTS}
{DIGEST|GET|PEXPIRETIME} k
MSETEX {1 k 1|2 k 2 j 3} {|NX|XX} {|EXPIRY|KEEPTTL}
INCREX k {|BYINT 5|BYINT -7|BYFLOAT 0.5} {|LBOUND -3} {|UBOUND 8} {|SATURATE} {|EXPIRY|PERSIST} {|ENX}
BITOP {DIFF|DIFF1|ANDOR|ONE} d {k|k j|j k d}
GET d
ZADD {y|z} {1|2.5} {a|b}
{ZRANK|ZREVRANK} z {a|b} WITHSCORE
{ZUNION|ZINTER} 2 y z {|WEIGHTS 2 3} AGGREGATE COUNT WITHSCORES
{ZUNIONSTORE|ZINTERSTORE} y 2 y z AGGREGATE COUNT
XADD s REFS {|MAXLEN 2|MINID 2-1} {1-1|2-1|3-1|4-1} f v
XADD s {1-1|2-1|3-1|4-1} f v
XGROUP CREATE s {g|g2} 0 MKSTREAM
XREADGROUP GROUP {g|g2} c {|COUNT 1} {||CLAIM 900000000} STREAMS s {>|>|0}
XREAD STREAMS s {+|0}
XTRIM s {MAXLEN 1|MINID 3-1} REFS
XDELEX s REFS IDLIST
XACKDEL s {g|g2} REFS IDLIST
XNACK s g {SILENT|FAIL|FATAL} IDLIST {|RETRYCOUNT 3} {|FORCE}
XCFGSET s {|IDMP-DURATION 500} {|IDMP-MAXSIZE 5}
XPENDING s {g|g2}
XRANGE s - +
EVAL return(redis.pcall(unpack(ARGV))) 0 {WAIT 1|WAITAOF 0 1} 0
`)), "\n")

var innermostChoice = regexp.MustCompile(`\{[^{}]*\}`)

// drawNewerCommand fills in a template. A third of the commands get a mistake.
func drawNewerCommand(r *rand.Rand) []string {
	line := newerCommands[r.IntN(len(newerCommands))]
	for strings.Contains(line, "{") {
		line = innermostChoice.ReplaceAllStringFunc(line, func(choice string) string {
			options := strings.Split(choice[1:len(choice)-1], "|")
			return options[r.IntN(len(options))]
		})
	}
	words := strings.Fields(line)
	first := 1
	if words[0] == "EVAL" {
		first = 4
	}
	if words[0] == "HSCAN" { // Larder accepts the cursors of Redis 7.0, such as "" and -1
		first = 3
	}
	at := first + r.IntN(len(words)-first)
	switch r.IntN(12) {
	case 0:
		words = slices.Delete(words, at, at+1)
	case 1:
		words = append(words, words[at:min(at+1+r.IntN(2), len(words))]...)
	case 2, 3:
		mistakes := []string{"", "-1", "x", "9223372036854775807", "nan", "wrongtype", "missing"}
		words[at] = mistakes[r.IntN(len(mistakes))]
	}
	return words
}

// sameButForTime compares replies, except that large integers may differ by what a slow run adds to a TTL.
func sameButForTime(a, b string) bool {
	return slices.EqualFunc(strings.Split(a, "\r\n"), strings.Split(b, "\r\n"), func(x, y string) bool {
		m, errX := strconv.ParseFloat(strings.TrimPrefix(x, ":"), 64)
		n, errY := strconv.ParseFloat(strings.TrimPrefix(y, ":"), 64)
		return x == y || errX == nil && errY == nil && m > 1e5 && m < 1e13 && math.Abs(m-n) < m/1000
	})
}

// TestNewerCommandsMatchRedis8 checks that random valid and invalid uses of the commands and options that Redis 7.0 lacks get the same
// replies as from Redis 8.
func TestNewerCommandsMatchRedis8(t *testing.T) {
	t.Parallel()
	theirs, ours := redistest.Redis8.Start(t).Dial(), start(t, "appendfsync no").dial()
	r := rand.New(rand.NewPCG(1, 2))
	reported := map[string]bool{}
	for round := range long.Or(600, 12) {
		for _, c := range []*redistest.Client{theirs, ours} {
			c.Do("HELLO", strconv.Itoa(2+round%2))
			c.Do("FLUSHALL")
			c.Do("RPUSH", "wrongtype", "x")
		}
		var history []string
		for range 150 {
			words := drawNewerCommand(r)
			// With equal TTLs, GT would depend on whether a millisecond has passed.
			for i, word := range words {
				if unit := map[string]int{"700000": 1, "600000000": 1000}[word]; unit != 0 {
					ttl, _ := strconv.Atoi(word)
					words[i] = strconv.Itoa(ttl + unit*len(history))
				}
			}
			want, got := theirs.Do(words...), ours.Do(words...)
			history = append(history, strings.Join(words, " "))
			if sameButForTime(want, got) {
				continue
			}
			if kind := words[0] + want[:min(len(want), 25)] + got[:min(len(got), 25)]; !reported[kind] {
				reported[kind] = true
				related := slices.DeleteFunc(slices.Clone(history), func(line string) bool { return got[0] == '-' || want[0] == '-' || line[0] != words[0][0] })
				t.Errorf("%q: got %q, want %q; after %q", words, got, want, related)
			}
			if got[0] != '-' || want[0] != '-' {
				break // the states may differ now
			}
		}
	}
}

// TestNewerEventsMatchRedis8 checks that the keyspace notifications for overwritten keys and for hash fields match those of Redis 8.
func TestNewerEventsMatchRedis8(t *testing.T) {
	t.Parallel()
	theirs, ours := redistest.Redis8.Start(t), start(t)
	const commands = `SET k 1;SET k 2;SET k 3 NX;SETEX k 9000 1;GETSET k 2;MSET k 1 j 2 j 3;INCR k;APPEND k 1;RPUSH l a;SET l x;RPUSH src a;RENAME src l
COPY l k REPLACE;COPY l k REPLACE;COPY j k DB 3;COPY l k DB 3 REPLACE;RENAME k k;SADD s a;SUNIONSTORE k s;SINTERSTORE k s;SDIFFSTORE k s s
ZADD z 1 a;ZUNIONSTORE j 1 z;ZRANGESTORE j z 0 -1;SORT l ALPHA STORE j;SET b 1;BITOP NOT j b;GEOADD g 1 1 a;GEORADIUS g 1 1 1 km STORE j
MULTI;SET j 1;SET j 2;HSET t f 1;HSET t g 1;EXEC;EVAL return{redis.call('set','t',1),redis.call('hset','u','f',1)} 0
HSET h a 1 bb 2 a 3;HMSET h c 1;HSETNX h d 1;HSETNX h d 1;HINCRBY h a 1;HINCRBYFLOAT h a 1;HDEL h a x a d
HEXPIRE h 9000 FIELDS 3 bb x bb;HEXPIRE h 9000 NX FIELDS 2 bb c;HPERSIST h FIELDS 3 bb x bb;HEXPIRE h 0 FIELDS 2 bb x;HSET h a 1 b 2
HGETDEL h FIELDS 2 a x;HGETEX h EX 9000 FIELDS 2 b x;HGETEX h PERSIST FIELDS 2 b c;HGETEX h PXAT 1 FIELDS 2 b x
HSETEX h EX 9000 FIELDS 2 a 1 q 2;HSETEX h PXAT 1 FIELDS 2 a 1 z 2;HSET a|b f 1;HDEL a|b f`
	run := func(c *redistest.Client) {
		for _, line := range strings.FieldsFunc(commands, func(r rune) bool { return r == ';' || r == '\n' }) {
			c.Do(strings.Fields(line)...)
		}
		c.Do("HSET", "two\nlines", "f", "1")
	}
	for _, mask := range []string{"KEAnoc", "Eo", "Kc", "EASTIV", "hS", "hI", "gSTIV"} {
		if got, want := heard(t, ours.dial, mask, run), heard(t, theirs.Dial, mask, run); got != want {
			t.Errorf("%s: %s", mask, firstDifference(got, want))
		}
	}
}

// TestSmallDifferencesFromRedis8 checks details in which Larder follows Redis 8 rather than 7.0: WAIT in scripts, two error texts, the
// keys of MIGRATE, and a publisher's reply preceding its own message.
func TestSmallDifferencesFromRedis8(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	c.Must("EVAL return{redis.call('WAIT',1,0),redis.call('WAITAOF',0,1,0)} 0", "*2\r\n:0\r\n*2\r\n:0\r\n:0\r\n")
	c.Must("FUNCTION flush x y", "-ERR unknown subcommand or wrong number of arguments for 'flush'. Try FUNCTION HELP.\r\n")
	c.Must("XREADGROUP GROUP g c COUNT 1 STREAMS s",
		"-ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be specified.\r\n")
	if got, want := c.Do("COMMAND", "GETKEYS", "MIGRATE", "h", "1", "", "0", "1", "KEYS", "a", "b"), "*2\r\n$1\r\na\r\n$1\r\nb\r\n"; got != want {
		t.Errorf("keys of MIGRATE: %q, want %q", got, want)
	}
	c.Do("HELLO", "3")
	c.Do("SUBSCRIBE", "news")
	const message = ">3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$1\r\nx\r\n"
	c.Must("PUBLISH news x", ":1\r\n")
	c.Want(message)
	c.Send("SET k v\r\nPUBLISH news x\r\n") // the second command waits for the first
	for _, want := range []string{"+OK\r\n", ":1\r\n", message} {
		c.Want(want)
	}
}
