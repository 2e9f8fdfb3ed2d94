package engine

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// Entries of feature level 14 use no index of a document. Those of level 15 must not use one that has missed a change.
func TestWritesWithIndexesOfDocumentsMatchWalks(t *testing.T) {
	r := rand.New(rand.NewPCG(8, 9))
	model, s := newShard(t, "model"), newShard(t, "shard")
	defer func() { model.close(); s.close() }()
	const members = 400
	document := func() string {
		var users, list []string
		for i := range members {
			users = append(users, fmt.Sprintf(`"u%d":{"name":%q,"visits":%d}`, i, strings.Repeat("n", r.IntN(200)), i))
			list = append(list, fmt.Sprint(r.IntN(1000)))
		}
		return `{"users":{` + strings.Join(users, ",") + `},"list":[` + strings.Join(list, ",") + `]}`
	}
	for i := range long.Shrink(8000, 2000) {
		key, other, db := "j", "k", 0
		if r.IntN(10) == 0 {
			key, other, db = other, key, r.IntN(2)
		}
		user, text := fmt.Sprint("$.users.u", r.IntN(members)), fmt.Sprintf("%q", strings.Repeat("x", r.IntN(200)))
		choices := [][]string{
			{"JSON.SET", key, user + ".name", text}, {"JSON.SET", key, user, `{"visits":0,"name":` + text + "}"}, {"JSON.DEL", key, user},
			{"JSON.NUMINCRBY", key, user + ".visits", "1"}, {"JSON.GET", key, user}, {"JSON.STRAPPEND", key, user + ".name", `"more"`},
			{"JSON.ARRINSERT", key, "$.list", fmt.Sprint(r.IntN(members)), text}, {"JSON.ARRPOP", key, "$.list", fmt.Sprint(r.IntN(members))},
		}
		if i < 5 || r.IntN(40) == 0 {
			choices = [][]string{
				{"JSON.SET", key, "$", document()}, {"JSON.MSET", key, user + ".name", text, key, "$.users.u0.name", text},
				{"EVAL", "return redis.call('JSON.SET', KEYS[1], ARGV[1], ARGV[2])", "1", key, user + ".name", text},
				{"COPY", other, key, "REPLACE"}, {"RENAME", other, key}, {"SWAPDB", "0", "1"},
			}
		}
		words := choices[r.IntN(len(choices))]
		got, want := s.atLevel(15, 1, db, words...), model.atLevel(14, 1, db, words...)
		if got != want {
			t.Fatalf("step %d: %.40q = %.60q, want %.60q", i, words, got, want)
		}
		if strings.Contains(got, "must be created at the root") {
			created := []string{"JSON.SET", key, "$", document()}
			s.atLevel(15, 1, db, created...)
			model.atLevel(14, 1, db, created...)
		}
		if i%500 == 499 {
			s.commit()
			s.chill()
			if got, want := digest(t, s.Engine), digest(t, model.Engine); got != want {
				t.Fatalf("step %d: the digest is %x, want %x", i, got, want)
			}
		}
	}
}
