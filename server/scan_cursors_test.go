package server

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/internal/test/servertest"
)

// countWithDoubles completes a scan like a client that keeps the cursor in a double and prints 14 digits of it. It
// returns the number of elements in all pages.
func countWithDoubles(t *testing.T, c *servertest.Client, before []string, after ...string) (n int) {
	t.Helper()
	for cursor, first := 0.0, true; first || cursor != 0; first = false {
		args := append(append(before[:len(before):len(before)], strconv.FormatFloat(cursor, 'g', 14, 64)), after...)
		reply := c.Do(args...)
		page, ok := redistest.Parse(t, reply).([]any)
		if !ok {
			t.Fatalf("%q: %q", args, reply)
		}
		n += len(page[1].([]any))
		cursor, _ = strconv.ParseFloat(page[0].(string), 64)
	}
	return n
}

// TestCursorsFitIntoDoubles checks that every SCAN variant returns all elements to a client that stores the cursor as a floating-point
// number, with and without cluster mode.
func TestCursorsFitIntoDoubles(t *testing.T) {
	t.Parallel()
	const n = 600
	for _, mode := range []string{"cluster-enabled no", "cluster-enabled yes"} {
		c := start(t, mode).dial()
		fill := fmt.Sprintf(`for i = 1, %d do
			redis.call('HSET', 'h', i, 1) redis.call('SADD', 's', 'm' .. i) redis.call('ZADD', 'z', i, i)
			redis.call('SET', 'k' .. i, 1) redis.call('BLESS', 'SET', 'k' .. i, 'NO-EVICT')
		end return 1`, n)
		servertest.Eventually(t, "the data is written", func() bool { return c.Do("EVAL", fill, "0") == ":1\r\n" })
		for _, test := range []struct {
			before, after []string
			want          int
		}{
			{[]string{"SCAN"}, nil, n + 3},
			{[]string{"SCAN"}, []string{"MATCH", "k*", "COUNT", "150"}, n},
			{[]string{"HSCAN", "h"}, nil, 2 * n},
			{[]string{"SSCAN", "s"}, []string{"MATCH", "m*"}, n},
			{[]string{"ZSCAN", "z"}, nil, 2 * n},
			{[]string{"BLESS", "SCAN"}, []string{"NO-EVICT", "COUNT", "50"}, n},
			{[]string{"EVAL", "redis.call('SET', 'k1', 1) return redis.call('SCAN', ARGV[1], 'COUNT', 100)", "0"}, nil, n + 3},
		} {
			if got := countWithDoubles(t, c, test.before, test.after...); got != test.want {
				t.Errorf("%s: %q %q returns %d elements, want %d", mode, test.before, test.after, got, test.want)
			}
		}
	}
}
