package engine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
)

// A read on a worker ends a step at each key and node, so that the scheduler can pause it.
func TestLongReadsTakeSteps(t *testing.T) {
	const elements, elementSize, minSteps = 2000, 200, 50
	e := openTest(t, vfs.NewMem())
	defer e.close()
	var keys []string
	for i := range elements {
		key, member := fmt.Sprint("key", i), fmt.Sprintf("%0*d", elementSize, i)
		keys = append(keys, key)
		e.do("SET", key, member)
		e.do("HSET", "hash", key, member)
		e.do("SADD", "set", member)
		e.do("ZADD", "zset", fmt.Sprint(i), member)
		e.do("RPUSH", "list", member)
		e.do("XADD", "stream", "*", key, member)
	}
	for _, line := range []string{
		"HGETALL hash", "SMEMBERS set", "SUNION set absent", "ZRANGE zset 0 -1", "LRANGE list 0 -1", "LPOS list absent", "XRANGE stream - +",
		"SORT_RO list ALPHA", "DUMP hash", "MGET " + strings.Join(keys, " "), "EXISTS " + strings.Join(keys, " "),
	} {
		args, steps := byteArgs(strings.Fields(line)...), 0
		pace := func() {
			// A read that sleeps must not hold the lock.
			if steps++; steps%minSteps == 1 {
				e.do("INCR", "counter")
			}
		}
		outcome, err := e.Read(Call{Descriptor: command.Lookup(args[0]), Args: args}, ReadOptions{Now: e.clock, Pace: pace}, reply.Discard)
		if err != nil || outcome != Answered {
			t.Fatalf("%s: outcome %v, error %v", args[0], outcome, err)
		}
		if steps < minSteps {
			t.Errorf("%s took %d steps, want at least %d", args[0], steps, minSteps)
		}
	}
}
