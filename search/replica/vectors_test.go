package replica

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"testing"
	"testing/synctest"
)

func TestSeveralVectorsInOneField(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, 1)
		field := fmt.Sprintf(" AS v VECTOR FLAT 6 TYPE FLOAT32 DIM %d DISTANCE_METRIC L2", len(randomVector(s.random)))
		s.create("paths ON JSON SCHEMA $.v[*]" + field)
		s.create("nested ON JSON SCHEMA $.v" + field)
		docs := map[string][][]float64{}
		put := func(key string, n int) {
			docs[key] = nil
			for range n {
				docs[key] = append(docs[key], randomVector(s.random))
			}
			encoded, _ := json.Marshal(map[string]any{"v": docs[key]})
			if s.do("JSON.SET", key, "$", string(encoded)); n == 0 {
				delete(docs, key)
			}
		}
		for round := range 8 {
			for range 60 {
				put(fmt.Sprint(s.random.IntN(150)), s.random.IntN(7))
			}
			if round%3 == 2 {
				s.restart()
			}
			center := randomVector(s.random)
			distance := func(key string) float64 {
				nearest := math.Inf(1)
				for _, v := range docs[key] {
					nearest = min(nearest, (&modelDoc{vector: v}).distance(center).Number)
				}
				return nearest
			}
			keys := slices.SortedFunc(maps.Keys(docs), func(a, b string) int { return cmp.Compare(distance(a), distance(b)) })
			params := map[string][]byte{"p": []byte(encodeVector(center))}
			for _, name := range []string{"paths", "nested"} {
				hits, _, err := s.search(name, Query{Text: "*=>[KNN 15 @v $p]", Params: params, Limit: -1, LoadAll: true}, nil)
				if err != nil || len(slices.Compact(slices.Sorted(slices.Values(keysOf(hits))))) != 15 {
					t.Fatalf("%s: got %v and the error %v, want 15 documents", name, keysOf(hits), err)
				}
				for i, hit := range hits {
					if want := distance(keys[i]); math.Abs(hit.Distance-want) > 1e-4 || math.Abs(distance(hit.Key)-want) > 1e-4 {
						t.Fatalf("%s: hit %d is %s at %g, want %s at %g", name, i, hit.Key, hit.Distance, keys[i], want)
					}
				}
				radius := distance(keys[20]) + 1e-3
				want := slices.IndexFunc(keys, func(key string) bool { return distance(key) > radius })
				if _, got, err := s.search(name, Query{Text: fmt.Sprintf("@v:[VECTOR_RANGE %f $p]", radius), Params: params}, nil); err != nil || got != want {
					t.Fatalf("%s: got %d documents in range and the error %v, want %d", name, got, err, want)
				}
			}
		}
		s.wantRebuilds(0)
	})
}
