package engine

import (
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/test/long"
)

// Long reads on workers reuse the memory of the leaves and keys that they have passed. Their replies equal those of Apply, which
// reads the front in place.
func TestLongReadsReuseTheirMemory(t *testing.T) {
	const elements, elementSize = 4000, 200
	e := openTest(t, vfs.NewMem())
	defer e.close()
	for i := 0; i < elements; i += 100 {
		var members, pairs []string
		for j := i; j < i+100; j++ {
			member := fmt.Sprintf("%0*d", elementSize, j)
			members, pairs = append(members, member), append(pairs, fmt.Sprint(j), member)
		}
		e.do(append([]string{"HSET", "hash"}, pairs...)...)
		e.do(append([]string{"ZADD", "zset"}, pairs...)...)
		e.do(append([]string{"SADD", "set"}, members...)...)
		e.do(append([]string{"RPUSH", "list"}, members...)...)
		e.do(append([]string{"MSET"}, slices.Concat(pairs[1:], []string{"last"})...)...)
	}
	for _, line := range []string{
		"HGETALL hash", "HKEYS hash", "HVALS hash", "SMEMBERS set", "LRANGE list 0 -1", "ZRANGE zset 0 -1 WITHSCORES", "ZREVRANGEBYSCORE zset +inf 7",
		"SCAN 0 MATCH *77 COUNT 100000", "KEYS *77",
	} {
		args := byteArgs(strings.Fields(line)...)
		read := func(w reply.Writer) {
			if outcome, err := e.Read(Call{Descriptor: command.Lookup(args[0]), Args: args}, ReadOptions{Now: e.clock}, w); err != nil || outcome != Answered {
				t.Fatalf("%s: outcome %v, error %v", line, outcome, err)
			}
		}
		var out script
		read(&out)
		if got, want := strings.TrimSuffix(out.take(), "\n"), e.do(strings.Fields(line)...); got != want {
			t.Errorf("%s: the replies differ: %d bytes on a worker, and %d in Apply", line, len(got), len(want))
		}

		// A scan takes its memory from a sync.Pool for each batch of keys. With the race detector, pools drop items at random.
		if long.RaceEnabled && (strings.HasPrefix(line, "SCAN") || strings.HasPrefix(line, "KEYS")) {
			continue
		}
		least := uint64(math.MaxUint64)
		for range 8 { // a pool may have been emptied
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			read(reply.Discard)
			runtime.ReadMemStats(&after)
			least = min(least, after.TotalAlloc-before.TotalAlloc)
		}
		if limit := uint64(elements * elementSize / 2); least > limit {
			t.Errorf("%s allocates %d bytes, want at most %d", line, least, limit)
		}
	}
}
