package command

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
)

// doPairs is like Do for HGETALL and similar commands, whose pairs may be in any order.
func (o *oracle) doPairs(args ...string) {
	o.t.Helper()
	ours, theirs := o.Ours(args...), o.Theirs(args...)
	if ours[:strings.IndexByte(ours, '\n')] != theirs[:strings.IndexByte(theirs, '\n')] ||
		!slices.Equal(sortedPairs(redistest.Elements(ours)), sortedPairs(redistest.Elements(theirs))) {
		o.t.Errorf("RESP%d %s (pairs in any order)\n ours   %s\n theirs %s",
			o.proto, quoteArgs(args), shorten(ours), shorten(theirs))
	}
}

func sortedPairs(leaves []string) (pairs []string) {
	for i := 0; i+1 < len(leaves); i += 2 {
		pairs = append(pairs, fmt.Sprintf("%q %q", leaves[i], leaves[i+1]))
	}
	slices.Sort(pairs)
	return pairs
}

// encoding compares OBJECT ENCODING under the stored thresholds, and returns the encoding.
func (o *oracle) encoding(key string) (name string) {
	o.t.Helper()
	o.space.write(time.Now().UnixMilli(), o.db, func(tx *keyspace.Tx) {
		if e, ok := tx.Peek(o.db, []byte(key)); ok {
			tx.SetLevel(1) // the names of redis-server 7.0
			name = encodingName(tx, o.db, []byte(key), e, storedThresholds)
		}
	})
	if theirs := strings.Join(redistest.Elements(o.Theirs("OBJECT", "ENCODING", key)), ""); theirs != name {
		o.t.Errorf("%s is %s, theirs %s", key, name, theirs)
	}
	return name
}

// compareHash compares a hash's encoding and contents. The contents are ordered only in the small encoding.
func (o *oracle) compareHash(key string) {
	o.t.Helper()
	o.Do("TYPE", key)
	o.Do("HLEN", key)
	o.CompareKey(key)
	if o.encoding(key) != "hashtable" {
		o.Do("HGETALL", key)
		o.Do("HKEYS", key)
		o.Do("HVALS", key)
		return
	}
	o.doPairs("HGETALL", key)
	o.DoSet("HKEYS", key)
	o.DoSet("HVALS", key)
}

// Covers both sides of every threshold between Redis's encodings. A hash that shrinks again keeps the large encoding.
func TestHashBounds(t *testing.T) {
	o := newOracle(t)
	long := strings.Repeat("x", 64)
	for _, n := range []int{511, 512, 513, 900} {
		o.Do("DEL", "h")
		for i := range n {
			o.Do("HSET", "h", "f"+strconv.Itoa(i), strconv.Itoa(i))
		}
		o.compareHash("h")
		for i := 1; i < n; i++ {
			o.Do("HDEL", "h", "f"+strconv.Itoa(i))
		}
		o.compareHash("h")
	}
	for _, line := range []string{
		"HSET h " + long + " v", "HSET h f " + long, "HSET h " + long + "x v", "HSET h f " + long + "x",
		"HMSET h a 1 f " + long + "x b 2", "HSETNX h f " + long, "HSETNX h f " + long + "x", "HSETNX h " + long + "x f",
		"HSETNX h g " + long + "x", "HINCRBY h " + long + "x 1", "HINCRBYFLOAT h " + long + "x 1.5", "HINCRBYFLOAT h f 1e70",
	} {
		o.Lines("DEL h\nHSET h f 1\n" + line)
		o.compareHash("h")
		if t.Failed() {
			t.Fatal(line)
		}
		o.Lines("HSET h f 1\nHDEL h g")
		o.compareHash("h")
	}
}

// Runs a long random stream over a few hashes of all sizes, which are periodically made cold.
func TestHashesRandom(t *testing.T) {
	o := newOracle(t)
	r := rand.New(rand.NewPCG(7, 8))
	for i := range long.Shrink(long.Or(6_000, 1_000), 250) {
		if i%50 == 0 {
			o.RESP(2 + r.IntN(2))
		}
		if i%400 == 0 {
			o.space.makeCold()
		}
		key := r.IntN(6)
		randomHashStep(o, r, fmt.Sprintf("k%d", key), []int{5, 40, 140, 140, 600, 4000}[key])
		if t.Failed() {
			t.Fatalf("step %d", i)
		}
	}
	for i := range 6 {
		o.compareHash(fmt.Sprintf("k%d", i))
	}
}

// randomHashStep runs a random operation on the hash k, which has up to the given number of distinct fields.
func randomHashStep(o *oracle, r *rand.Rand, k string, fields int) {
	field := func() string { return randomHashField(r, fields) }
	several := func(args ...string) []string {
		for range 1 + r.IntN(5) {
			args = append(args, field())
		}
		return args
	}
	switch r.IntN(26) {
	case 0, 1, 2, 3:
		n := 1 + r.IntN(4)
		if r.IntN(4) == 0 {
			n = 1 + r.IntN(fields/3+1)
		}
		args := []string{[]string{"HSET", "HMSET"}[r.IntN(2)], k}
		for range n {
			args = append(args, field(), randomFieldValue(r))
		}
		o.Do(args...)
	case 4:
		o.Do("HSETNX", k, field(), randomFieldValue(r))
	case 5:
		o.Do("HGET", k, field())
	case 6:
		o.Do(several("HMGET", k)...)
	case 7:
		o.Do("HEXISTS", k, field())
	case 8:
		o.Do("HSTRLEN", k, field())
	case 9, 10, 11:
		o.Do(several("HDEL", k)...)
	case 12:
		n := r.IntN(fields)
		args := []string{"HDEL", k, field()}
		for i := range n {
			args = append(args, "f"+strconv.Itoa(i))
		}
		o.Do(args...)
	case 13, 14:
		o.Do("HINCRBY", k, field(), []string{"1", "-7", "9223372036854775807", "x"}[r.IntN(4)])
	case 15, 16:
		o.Do("HINCRBYFLOAT", k, field(), randomFloat(r))
	case 17, 18:
		o.drawFields(k, r.IntN(2*fields)-fields, r.IntN(2) == 0)
	case 19:
		o.scanAll(r, "HSCAN", k)
	case 20, 21:
		o.compareHash(k)
	case 22:
		o.Do("EXPIRE", k, "100000")
	case 23:
		if r.IntN(5) == 0 {
			o.Do("DEL", k)
		}
	default:
		o.encoding(k)
	}
}

func randomHashField(r *rand.Rand, n int) string {
	if r.IntN(2000) == 0 {
		return strings.Repeat("F", 63+r.IntN(3))
	}
	return "f" + strconv.Itoa(r.IntN(n))
}

func randomFieldValue(r *rand.Rand) string {
	if r.IntN(400) == 0 {
		return randomOf(r, "ab\x00\xff", 60+r.IntN(10))
	}
	switch r.IntN(12) {
	case 0:
		return randomOf(r, "ab\x00\xff", r.IntN(64))
	case 1:
		return strconv.FormatFloat(r.NormFloat64()*100, 'f', r.IntN(6), 64)
	case 2:
		return ""
	default:
		return strconv.FormatInt(int64(r.Uint64())>>r.IntN(64), 10)
	}
}

// drawFields checks that HRANDFIELD returns as many fields as in Redis, with their values, and with duplicates only for a negative count.
func (o *oracle) drawFields(k string, count int, withValues bool) {
	o.t.Helper()
	args := []string{"HRANDFIELD", k, strconv.Itoa(count)}
	stride := 1
	if withValues {
		args, stride = append(args, "WITHVALUES"), 2
	}
	ours, theirs := o.Ours(args...), o.Theirs(args...)
	if frame(ours) != frame(theirs) {
		o.t.Errorf("RESP%d %s\n ours   %s\n theirs %s", o.proto, quoteArgs(args), shorten(ours), shorten(theirs))
		return
	}
	all := redistest.Elements(o.Theirs("HGETALL", k))
	held := map[string]string{}
	for i := 0; i < len(all); i += 2 {
		held[all[i]] = all[i+1]
	}
	drawn := map[string]bool{}
	leaves := redistest.Elements(ours)
	for i := 0; i < len(leaves); i += stride {
		field := leaves[i]
		val, ok := held[field]
		if !ok || withValues && val != leaves[i+1] || count > 0 && drawn[field] {
			o.t.Errorf("%s: %q is unknown, duplicated or has the wrong value: %s", quoteArgs(args), field, shorten(ours))
		}
		drawn[field] = true
	}
}

// frame returns the part of a reply before its first string.
func frame(reply string) string {
	if strings.HasPrefix(reply, "$-1") {
		return reply
	}
	before, _, _ := strings.Cut(reply, "$")
	return before
}

// scanAll scans a collection completely while adding elements. Every original element must be returned exactly once.
func (o *oracle) scanAll(r *rand.Rand, command, k string) {
	o.t.Helper()
	readAll, stride := []string{"SMEMBERS", k}, 1
	if command == "HSCAN" {
		readAll, stride = []string{"HGETALL", k}, 2
	}
	all := redistest.Elements(o.Theirs(readAll...))
	remaining := map[string]string{}
	for i := 0; i < len(all); i += stride {
		remaining[all[i]] = all[i+stride-1]
	}
	count := strconv.Itoa(1 + r.IntN(50))
	for cursor := "0"; ; {
		leaves := redistest.Elements(o.Ours(command, k, cursor, "COUNT", count))
		cursor = leaves[0]
		for i := 1; i < len(leaves); i += stride {
			val, ok := remaining[leaves[i]]
			added := strings.HasPrefix(leaves[i], "added:")
			if !added && (!ok || val != leaves[i+stride-1]) {
				o.t.Errorf("%s %s COUNT %s: %q is duplicated or has the wrong value", command, k, count, leaves[i])
			}
			delete(remaining, leaves[i])
		}
		if cursor == "0" {
			break
		}
		if name := "added:" + strconv.Itoa(r.IntN(100)); command == "HSCAN" {
			o.Do("HSET", k, name, "1")
		} else {
			o.Do("SADD", k, name)
		}
	}
	for name := range remaining {
		if !strings.HasPrefix(name, "added:") {
			o.t.Errorf("%s %s COUNT %s: %q was not returned", command, k, count, name)
		}
	}
}

// Draws many random elements from a small and a large collection, and checks their frequencies. A uniform draw exceeds the bounds with a
// probability below one in a million, and the seeds are fixed.
func TestRandomElementsAreUniform(t *testing.T) {
	o := newOracle(t)
	for _, n := range long.Shrink([]int{10, long.Or(300, 150)}, []int{10}) {
		for i := range n {
			o.Ours("HSET", "h", strconv.Itoa(i), "v")
			o.Ours("SADD", "s", "m"+strconv.Itoa(i))
		}
		for _, c := range []struct {
			args   []string
			rounds int
			drawn  int
		}{
			{[]string{"HRANDFIELD", "h"}, 200 * n, 1},
			{[]string{"HRANDFIELD", "h", "-7"}, 30 * n, 7},
			{[]string{"HRANDFIELD", "h", strconv.Itoa(n / 5)}, 1000, n / 5},
			{[]string{"HRANDFIELD", "h", strconv.Itoa(n / 2)}, 400, n / 2},
			{[]string{"SRANDMEMBER", "s"}, 200 * n, 1},
			{[]string{"SRANDMEMBER", "s", "-7"}, 30 * n, 7},
			{[]string{"SRANDMEMBER", "s", strconv.Itoa(n / 5)}, 1000, n / 5},
			{[]string{"SRANDMEMBER", "s", strconv.Itoa(n / 2)}, 400, n / 2},
		} {
			times := map[string]int{}
			for range c.rounds {
				for _, name := range redistest.Elements(o.Ours(c.args...)) {
					times[name]++
				}
			}
			expected := c.rounds * c.drawn / n
			for name, count := range times {
				if count < expected/2 || count > expected*3/2 {
					t.Errorf("%d: %s drew %q %d times, expected about %d", n, quoteArgs(c.args), name, count, expected)
				}
			}
			if len(times) != n {
				t.Errorf("%s drew %d of %d", quoteArgs(c.args), len(times), n)
			}
		}
	}
}

// HRANDFIELD draws uniformly from the unexpired fields. It examines all expired fields only if almost no others are left.
func TestHRandFieldSkipsExpiredFields(t *testing.T) {
	long.Costly(t, "needs many draws for its statistics")
	const fields, rounds = 3000, 2000
	for _, remaining := range []int{1, 40, fields / 2} {
		s := newSpace(t)
		s.write(1, 0, func(tx *keyspace.Tx) {
			set, expire := "HSET h", fmt.Sprint("HPEXPIRE h 10 FIELDS ", fields-remaining)
			for i := range fields {
				if set += fmt.Sprintf(" f%d v", i); i >= remaining {
					expire += fmt.Sprint(" f", i)
				}
			}
			hSet(tx, splitBytes(set), reply.Discard)
			tx.Again(keyspace.Writing, 0)
			hPExpire(tx, splitBytes(expire), reply.Discard)
		})
		for _, n := range []int{1, -5, remaining / 5, remaining / 2} {
			times, effort, drawn := map[string]int{}, 0, max(n, -n)
			for range rounds / max(drawn, 1) {
				s.write(100, 0, func(tx *keyspace.Tx) {
					w := respWriter{proto: 3}
					tx.Effort()
					hRandField(tx, splitBytes(fmt.Sprint("HRANDFIELD h ", n)), &w)
					effort = max(effort, tx.Effort())
					names := strings.Fields(string(w.out))[1:] // each name is preceded by its length
					once := map[string]bool{}
					for i := 1; i < len(names); i += 2 {
						times[names[i]]++
						once[names[i]] = true
					}
					if len(names) != 2*drawn || n > 0 && len(once) != n {
						t.Fatalf("count %d with %d unexpired fields: got %q", n, remaining, w.out)
					}
				})
			}
			for name, count := range times {
				if i, err := strconv.Atoi(name[1:]); err != nil || i >= remaining || remaining <= 40 && (count < rounds/remaining/2 || count > rounds/remaining*3/2) {
					t.Errorf("count %d with %d unexpired fields: %s was drawn %d times", n, remaining, name, count)
				}
			}
			if remaining <= 40 && drawn > 0 && len(times) != remaining {
				t.Errorf("count %d with %d unexpired fields: only %d distinct fields were drawn", n, remaining, len(times))
			}
			if drawn <= 5 && effort > 2<<20 { // examining each expired field individually would cost ten times as much
				t.Errorf("count %d with %d unexpired fields: the effort is %d, want at most 2 MiB", n, remaining, effort)
			}
		}
	}
}

// A negative count allows repetition, so only maxRandomCount limits the reply.
func TestRepeatsAreBounded(t *testing.T) {
	long.Costly(t, "draws the largest permitted number of elements")
	o := newOracle(t)
	o.Lines("HSET h f v\nSADD s m")
	for _, args := range [][]string{{"HRANDFIELD", "h"}, {"SRANDMEMBER", "s"}} {
		for _, count := range []string{strconv.Itoa(-maxRandomCount - 1), "-9223372036854775807"} {
			if got := o.Ours(append(args, count)...); got != "-ERR value is out of range\r\n" {
				t.Errorf("%s %s returned %s, want an out of range error", args, count, shorten(got))
			}
		}
		if got := o.Ours(append(args, strconv.Itoa(-maxRandomCount))...); !strings.HasPrefix(got, "*"+strconv.Itoa(maxRandomCount)+"\r\n") {
			t.Errorf("%s returned %s, want maxRandomCount elements", args, shorten(got))
		}
	}
}

// Common commands on small collections, and reads of large collections, must not allocate.
func TestHotCollectionsDoNotAllocate(t *testing.T) {
	s := newSpace(t)
	s.write(1, 0, func(tx *keyspace.Tx) {
		for i := range 1000 {
			hSet(tx, splitBytes(fmt.Sprintf("HSET big f%d v", i)), reply.Discard)
			sAdd(tx, splitBytes(fmt.Sprintf("SADD bigset m%d", i)), reply.Discard)
			tx.Again(keyspace.Writing, 0)
		}
		hSet(tx, splitBytes("HSET small a 1 b 2 c 3"), reply.Discard)
		sAdd(tx, splitBytes("SADD set a b c"), reply.Discard)
		sAdd(tx, splitBytes("SADD ints 1 2 3"), reply.Discard)
	})
	for _, line := range []string{
		"HSET small b 5", "HGET small b", "HMGET small a c", "HINCRBY small a 1", "HGETALL small", "HLEN small", "HRANDFIELD small",
		"HSET big f7 w", "HGET big f7", "HINCRBY big count 1", "SADD set b", "SISMEMBER set c", "SISMEMBER ints 2", "SADD ints 3",
		"SADD bigset m7", "SISMEMBER bigset m7", "SRANDMEMBER bigset", "SCARD set",
	} {
		args := splitBytes(line)
		desc := Lookup(args[0])
		s.write(1, 0, func(tx *keyspace.Tx) {
			n := testing.AllocsPerRun(100, func() {
				tx.Again(keyspace.Writing, 0)
				desc.Do(tx, args, reply.Discard)
			})
			if n > 0 {
				t.Errorf("%s allocates %v times", line, n)
			}
		})
	}
}
