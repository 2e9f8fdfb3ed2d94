package engine

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// largeValues returns a random command that changes the TTL or a part of a large value, or that would show a wrong result of that.
func (g *generator) largeValues() []string {
	k, other := g.key(), g.key()
	ttl := g.number([]int{400, 5000, 1_000_000}[g.r.IntN(3)])
	switch n := g.r.IntN(100); {
	case n < 14:
		return []string{"SET", k, strings.Repeat(g.number(1000), 20+g.r.IntN(900)), "KEEPTTL"}
	case n < 18:
		return []string{"HSET", k, g.number(3), strings.Repeat("h", 40+g.r.IntN(30))}
	case n < 42:
		return []string{"PEXPIRE", k, ttl}
	case n < 46:
		return []string{"PEXPIRE", k, ttl, []string{"GT", "LT", "NX", "XX"}[g.r.IntN(4)]}
	case n < 52:
		return []string{"GETEX", k, "PX", ttl}
	case n < 60:
		return []string{"PERSIST", k}
	case n < 62:
		return []string{"PEXPIRE", k, "0"}
	case n < 65:
		return []string{"DEL", k}
	case n < 68:
		return []string{"APPEND", k, g.value()}
	case n < 71:
		return []string{"SETRANGE", k, g.number(60_000), g.value()}
	case n < 73:
		return []string{"RENAME", k, other}
	case n < 75:
		return []string{"COPY", k, other, "REPLACE"}
	case n < 78:
		return []string{"EVAL", anyCommands, "0", "3", "PEXPIRE", k, ttl, "2", "STRLEN", k}
	case n < 80:
		return []string{"LARDER.EXPIRE", k}
	case n < 86:
		return []string{"DIGEST", k}
	case n < 90:
		return []string{"STRLEN", k}
	}
	return []string{"PTTL", k}
}

// TestTwinsWithLargeValues is TestTwins for changes of TTLs, and for values that are split.
func TestTwinsWithLargeValues(t *testing.T) {
	for seed := range uint64(2) {
		w := newTwins(t, seed, []int{150, 15}[seed])
		w.g.large = true
		for i := range long.Shrink(long.Or(200, 12), 3) {
			for range 1 + w.g.r.IntN(40) {
				w.apply()
			}
			what := w.trouble()
			if i%2 == 0 {
				w.compare(what)
				what = w.checkpoint()
				w.troubled.chill()
			}
			w.compare(what)
		}
		w.plain.close()
		w.troubled.close()
	}
}
