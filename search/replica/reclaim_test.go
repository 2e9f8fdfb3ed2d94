package replica

import (
	"encoding/binary"
	"fmt"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/internal/test/long"
)

func TestSpaceOfRemovedDocumentsIsReclaimed(t *testing.T) {
	long.Test(t, "checks estimates that vary from run to run")
	words := func(s *shard, n int, separator string) string {
		list := make([]string, n)
		for i := range list {
			list[i] = fmt.Sprintf("w%x", s.random.IntN(20_000)*7919)
		}
		return strings.Join(list, separator)
	}
	for _, c := range []struct {
		name, field string
		docs        int
		value       func(s *shard) string
	}{
		{"text", "TEXT NOSTEM", 600, func(s *shard) string { return words(s, 40, " ") }},
		{"tag", "TAG", 1500, func(s *shard) string { return fmt.Sprintf("%x,%x,common", s.random.Uint64(), s.random.Uint64()) }},
		{"numeric", "NUMERIC", 3000, func(s *shard) string { return fmt.Sprint(s.random.Float64()) }},
		{"vector", "VECTOR HNSW 6 TYPE FLOAT32 DIM 512 DISTANCE_METRIC L2", 1000, func(s *shard) string {
			var v []byte
			for range 512 {
				v = binary.LittleEndian.AppendUint32(v, math.Float32bits(s.random.Float32()))
			}
			return string(v)
		}},
	} {
		if long.RaceEnabled && c.name != "tag" {
			continue // all cases together take a quarter of an hour under the race detector
		}
		inBubble(t, c.name, func(t *testing.T) {
			s, docs := newShard(t, 1), c.docs*15
			s.create("i SCHEMA f " + c.field)
			put := func(i int) { s.do("HSET", fmt.Sprint("doc:", i), "f", c.value(s)) }
			wait := func(d time.Duration) (disk, live float64) {
				time.Sleep(d)
				synctest.Wait()
				return float64(s.replica.DiskBytes()), float64(s.replica.DiskBytes() - s.replica.GarbageBytes())
			}
			for i := range docs {
				put(i)
			}
			s.must(s.checkpoint())
			full, _ := wait(time.Minute)
			for i := range docs {
				s.do("DEL", fmt.Sprint("doc:", i))
				if put(docs + i); (i+1)%(docs/20) != 0 {
					continue
				}
				disk, live := wait(4 * sizePollInterval)
				if disk > 1.4*full || live < 0.85*full || live > 1.25*full {
					t.Fatalf("after %d replacements: got %.0f bytes, %.0f of them live, want about %.0f", i+1, disk, live, full)
				}
			}
			left := docs
			for _, percent := range []int{90, 50, 10} {
				for ; left > docs*percent/100; left-- {
					s.do("DEL", fmt.Sprint("doc:", docs+left-1))
				}
				want := full * float64(percent+15) / 100
				if _, live := wait(4 * sizePollInterval); live > want {
					t.Errorf("with %d%% of the documents: got %.0f live bytes, want at most %.0f", percent, live, want)
				}
			}
			if disk, _ := wait(time.Minute); disk > full/8+128<<10 {
				t.Errorf("with a tenth of the documents: got %.0f bytes, down from %.0f", disk, full)
			}
			s.wantTotal("i", "*", left)
			s.wantRebuilds(0)
		})
	}
}
