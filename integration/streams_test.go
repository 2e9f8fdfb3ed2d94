package integration

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// Across kills and checkpoints, each entry is delivered to one consumer and acknowledged once. Trimmed entries stay deleted, and the
// stream's metadata is unchanged.
func TestStreamsSurviveKills(t *testing.T) {
	t.Parallel()
	s := startLarder(t)
	conn := connect(t, s)
	conn.want(t, "+OK\r\n", "XGROUP", "CREATE", "jobs", "workers", "$", "MKSTREAM")
	const perRound = 1500
	rounds := long.Or(4, 2)
	delivered := 0
	for round := range rounds {
		for i := range perRound {
			conn.do(t, "XADD", "jobs", "MAXLEN", "2000", "*", "number", strconv.Itoa(round*perRound+i), "kind", "job")
		}
		for worker := range 3 {
			conn.do(t, "XREADGROUP", "GROUP", "workers", fmt.Sprint("worker", worker), "COUNT", "400", "STREAMS", "jobs", ">")
			delivered += 400
		}
		streamInfo := func() string { return conn.do(t, "XINFO", "STREAM", "jobs", "FULL", "COUNT", "0") }
		before := streamInfo()
		if round%2 == 0 {
			conn.save(t)
		}
		s.Kill()
		s.Start()
		conn = connect(t, s)
		if after := streamInfo(); after != before {
			t.Fatalf("round %d: the stream changed across a kill:\nbefore: %.2000s\nafter: %.2000s", round, before, after)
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
	if acknowledged != delivered {
		t.Errorf("%d entries were acknowledged, want all %d that were delivered", acknowledged, delivered)
	}
	conn.want(t, "*4\r\n:0\r\n$-1\r\n$-1\r\n*-1\r\n", "XPENDING", "jobs", "workers")
}
