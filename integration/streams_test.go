package integration

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// TestStreamsSurvive: each entry is delivered to one consumer, and acknowledged once, through kills and checkpoints; what is trimmed
// meanwhile is gone, and all that is known of the stream is as it was.
func TestStreamsSurvive(t *testing.T) {
	t.Parallel()
	s := startLarder(t)
	conn := connect(t, s)
	conn.want(t, "+OK\r\n", "XGROUP", "CREATE", "jobs", "workers", "$", "MKSTREAM")
	const each = 1500
	rounds := long.Or(4, 2)
	seen := 0
	for round := range rounds {
		for i := range each {
			conn.do(t, "XADD", "jobs", "MAXLEN", "2000", "*", "number", strconv.Itoa(round*each+i), "kind", "job")
		}
		for worker := range 3 {
			conn.do(t, "XREADGROUP", "GROUP", "workers", fmt.Sprint("worker", worker), "COUNT", "400", "STREAMS", "jobs", ">")
			seen += 400
		}
		about := func() string { return conn.do(t, "XINFO", "STREAM", "jobs", "FULL", "COUNT", "0") }
		before := about()
		if round%2 == 0 {
			conn.save(t)
		}
		s.kill()
		s.restart()
		conn = connect(t, s)
		if after := about(); after != before {
			t.Fatalf("round %d: a kill has changed the stream:\n%.2000s\n%.2000s", round, before, after)
		}
	}
	conn.want(t, ":2000\r\n", "XLEN", "jobs")
	acknowledged := 0
	for worker := range 3 {
		for {
			reply := conn.do(t, "EVAL", `
				local r = redis.call('XREADGROUP', 'GROUP', 'workers', ARGV[1], 'COUNT', 500, 'STREAMS', KEYS[1], 0)
				local n = 0
				for _, entry in ipairs(r[1][2]) do n = n + redis.call('XACK', KEYS[1], 'workers', entry[1]) end
				return n`, "1", "jobs", fmt.Sprint("worker", worker))
			n, err := strconv.Atoi(reply[1 : len(reply)-2])
			if err != nil || n == 0 {
				break
			}
			acknowledged += n
		}
	}
	if acknowledged != seen {
		t.Errorf("%d entries were delivered, %d acknowledged", seen, acknowledged)
	}
	conn.want(t, "*4\r\n:0\r\n$-1\r\n$-1\r\n*-1\r\n", "XPENDING", "jobs", "workers")
}
