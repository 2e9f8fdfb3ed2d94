package engine

import (
	"fmt"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// latestTypes returns a random command on a type or a kind of TTL that Redis 7 lacks.
func (g *generator) latestTypes() []string {
	suffix := fmt.Sprint(g.r.IntN(6))
	if suffix == "0" {
		suffix += "{tag}"
	}
	draws, kinds := []func(string) []string{g.documents, g.documents, g.fields, g.queueOf}, []string{"document", "document", "hash", "stream"}
	for i := range laterKinds {
		draw, kind := g.later(i)
		draws, kinds = append(draws, draw), append(kinds, kind)
	}
	i := g.r.IntN(len(draws))
	switch k := kinds[i] + suffix; g.r.IntN(60) {
	case 0:
		return []string{"DEL", k}
	case 1:
		return []string{"COPY", k, k + "copied", "REPLACE"}
	case 2:
		return []string{"PEXPIRE", k, g.number(3000)}
	case 3:
		return []string{"RENAME", k, k + "copied"}
	case 4:
		return g.move("list"+suffix, "zset"+suffix, "list0{tag}", "zset0{tag}")
	case 5:
		return []string{"RPUSH", "list" + suffix, g.value(), g.value(), g.value()}
	case 6:
		return []string{"ZADD", "zset" + suffix, g.number(200), g.member(), g.number(200), g.member()}
	case 7:
		return []string{"BLESS", "SET", k, "NO-EVICT"}
	case 8:
		return []string{"BLESS", "CLEAR", k, "NO-EVICT"}
	case 9:
		return []string{"LARDER.EVICT", "ALLKEYS", k, k + "copied"}
	default:
		return draws[i](k)
	}
}

// queueOf returns a random command on a stream, including those that redeliver messages.
func (g *generator) queueOf(x string) []string {
	if g.r.IntN(3) > 0 {
		return g.stream(x)
	}
	return g.queue(x, "group"+g.number(2), "consumer"+g.number(5))
}

// TestTwinsOfLatestTypes checks that two engines keep the same replies and digests under random commands on the types and TTLs that Redis 7
// lacks, while slots are exported and imported again. In make test-all it runs a million commands, and fewer under the race detector.
func TestTwinsOfLatestTypes(t *testing.T) {
	seeds := long.Or(10, 4)
	for seed := range uint64(seeds) {
		w := newTwins(t, seed+300, 100)
		w.trip, w.g.latest = &roundTrip{}, true
		for i := 0; w.g.drawn < long.Or(1_000_000/long.RaceFactor, 2_000)/seeds; i++ {
			for range w.g.r.IntN(long.Or(200, 40)) {
				w.apply()
			}
			what := w.trouble()
			if i%4 == 0 {
				w.compare(fmt.Sprint(what, " after ", w.g.drawn, " commands"))
			}
		}
		w.compare("everything")
		w.plain.close()
		w.troubled.close()
	}
}
