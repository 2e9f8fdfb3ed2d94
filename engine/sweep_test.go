package engine

import (
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// openSweepable returns an engine with a large, cold collection of each type.
func openSweepable(t *testing.T) *testEngine {
	e := openTest(t, vfs.NewMem())
	t.Cleanup(e.close)
	e.do("XGROUP", "CREATE", "stream", "g", "0", "MKSTREAM")
	e.do("EVAL", `for i = 1, 4000 do
		local m = ('m'):rep(80)..i
		redis.call('ZADD', 'zset', i % 14 == 3 and '-0' or i % 7 - 3, m)
		redis.call('SADD', 'set', m)
		redis.call('SADD', 'part'..i % 9, m)
		redis.call('RPUSH', 'list', i % 3)
		redis.call('XADD', 'stream', i, 'f', 1)
		redis.call('XREADGROUP', 'GROUP', 'g', i % 5 == 0 and i % 300 or i % 3, 'STREAMS', 'stream', '>')
	end`, "0")
	e.commit()
	e.chill()
	return e
}

// Sweeps give the results of single removals with less effort. Entries of level 11 keep the effort of 0.11.0.
func TestSweepsEqualSingleRemovals(t *testing.T) {
	old, current := openSweepable(t), openSweepable(t)
	current.Keys().SetBudget(64 << 10)
	for _, c := range []struct {
		command  string
		released int
	}{
		{"ZREMRANGEBYRANK zset 1900 2100", 1751010},
		{"ZREMRANGEBYSCORE zset -2 1", 16223250},
		{"ZPOPMAX zset 300", 2377650},
		{"LREM list 500 1", 3124906},
		{"LREM list -700 2", 4358975},
		{"XPENDING stream g", 903424},
		{"XGROUP DELCONSUMER stream g 1", 11030419},
		{"XINFO CONSUMERS stream g", 825682},
		{"SDIFFSTORE out set part1 part2 part3 part4", 44215020},
		{"SUNION part1 set part2 part1 absent", 24690108},
		{"SDIFF set out", 25134062},
	} {
		words := strings.Fields(c.command)
		want, got := old.doAt(11, 1, words...), current.doAt(12, 1, words...)
		oldEffort, effort := old.tx.Effort(), current.tx.Effort()
		if got != want || got[0] == '-' || effort >= oldEffort {
			t.Errorf("%s: %.80q with effort %d, want %.80q with less than %d", c.command, got, effort, want, oldEffort)
		}
		if oldEffort != c.released {
			t.Errorf("%s: at level 11, the effort is %d, want %d", c.command, oldEffort, c.released)
		}
	}
	for _, read := range []string{"ZRANGE zset 0 -1 WITHSCORES", "ZSCAN zset 0 COUNT 9999", "LRANGE list 0 -1", "XPENDING stream g - + 9999", "SMEMBERS out"} {
		if got, want := current.doAt(12, 1, strings.Fields(read)...), old.doAt(12, 1, strings.Fields(read)...); got != want {
			t.Errorf("%s: %.80q, want %.80q", read, got, want)
		}
	}
}

func TestLargeUnionMayReplaceASource(t *testing.T) {
	old, current := openSweepable(t), openSweepable(t)
	current.Keys().SetBudget(64 << 10)
	for _, line := range []string{
		"SADD small 1 2", "SUNIONSTORE set small set part1", "SMEMBERS set", "SISMEMBER set 2",
		"SUNIONSTORE list absent part2 set set", "SMEMBERS list", "SREM list 1",
	} {
		words := strings.Fields(line)
		if got, want := current.doAt(12, 1, words...), old.doAt(11, 1, words...); got != want {
			t.Errorf("%s: %.80q, want %.80q", line, got, want)
		}
	}
}

func TestSweepPopsEvenlyAndInRandomOrder(t *testing.T) {
	e := openSweepable(t)
	const source = `local ranks, early, ascents = {}, 0, 0
		for i, m in ipairs(redis.call('SMEMBERS', 'set')) do ranks[m] = i end
		local popped = redis.call('SPOP', 'set', 1000)
		for i, m in ipairs(popped) do
			assert(redis.call('SADD', 'set', m) == 1)
			if ranks[m] <= 2000 then early = early + 1 end
			if i > 1 and ranks[m] > ranks[popped[i-1]] then ascents = ascents + 1 end
		end
		return ('%d %d %.0f %.0f'):format(#popped, redis.call('SCARD', 'set'), early / 125, ascents / 125)`
	if got := e.doAt(12, 1, "EVAL", source, "0"); got != "$1000 4000 4 4" {
		t.Errorf("got %q, want 1000 of 4000 members, with 4 eighths from the first half and 4 eighths ascending", got)
	}
}
