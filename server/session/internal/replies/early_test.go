package replies

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/larder-db/larder/server/resp"
)

// Completes calls in random order while new ones are issued, and compares the buffered replies with a map.
func TestEarlyRepliesAreTakenInOrder(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(5, 6))
	for range 300 {
		var x earlyReplies
		model := map[uint64]earlyReply{}
		finished, issued := random.Uint64N(1<<40), uint64(0)
		issued = finished
		var open []uint64
		for total := 1 + random.IntN(300); total > 0 || len(open) > 0; {
			for n := random.IntN(40); n > 0 && total > 0; n-- {
				open = append(open, issued)
				issued++
				total--
			}
			if len(open) == 0 {
				continue
			}
			i := random.IntN(len(open))
			number := open[i]
			open = append(open[:i], open[i+1:]...)
			e := earlyReply{seq: number, slot: random.IntN(5), reply: resp.Reply{Bytes: fmt.Append(nil, number)}}
			if number != finished {
				x.add(e, finished)
				model[number] = e
			} else {
				for finished++; ; finished++ {
					want, exists := model[finished]
					got, ok := x.take(finished)
					if ok != exists || string(got.Bytes) != string(want.reply.Bytes) {
						t.Fatalf("call %d: got %q, %t, want %q", finished, got.Bytes, ok, want.reply.Bytes)
					}
					if !ok {
						break
					}
					delete(model, finished)
				}
			}
			number, slot, want := finished+random.Uint64N(20), random.IntN(5), false
			for n, e := range model {
				want = want || n > number && e.slot == slot
			}
			if got := x.hasLaterReply(number, slot); got != want || x.count != len(model) {
				t.Fatalf("hasLaterReply(%d) = %t, want %t; count is %d, want %d", number, got, want, x.count, len(model))
			}
		}
		if x.count != 0 || x.ring != nil {
			t.Fatalf("%d replies are left (ring freed: %t), want 0 and a freed ring", x.count, x.ring == nil)
		}
	}
}

// BenchmarkEarlyReplies completes a pipeline over two shards, one of which replies first. The cost per call must not grow with the
// pipeline's length.
func BenchmarkEarlyReplies(b *testing.B) {
	for _, n := range []uint64{1000, 10_000, 60_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			for done := 0; done < b.N; done += int(n) {
				var x earlyReplies
				for i := uint64(1); i < n; i += 2 {
					x.add(earlyReply{seq: i}, 0)
				}
				for i := uint64(1); i < n; i += 2 {
					if _, ok := x.take(i); !ok {
						b.Fatalf("reply %d is missing", i)
					}
				}
			}
		})
	}
}
