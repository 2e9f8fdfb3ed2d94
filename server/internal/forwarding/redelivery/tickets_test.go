package redelivery

import (
	"math/rand/v2"
	"testing"
)

// The numbers advance, as tickets do, and are added and removed both in the newest word and in earlier ones.
func TestTicketSetMatchesMap(t *testing.T) {
	const window = 200
	random := rand.New(rand.NewPCG(1, 2))
	var set ticketSet
	want := map[uint64]bool{}
	for step := range uint64(20000) {
		number := step/8 + random.Uint64N(window)
		if random.IntN(2) == 0 {
			set.add(number)
			want[number] = true
		} else {
			if found := set.remove(number); found != want[number] {
				t.Fatalf("step %d: remove(%d) = %v", step, number, found)
			}
			delete(want, number)
		}
		if set.has(number) != want[number] || set.count != len(want) {
			t.Fatalf("step %d: has(%d) = %v with %d numbers, want %v with %d", step, number, set.has(number), set.count, want[number], len(want))
		}
	}
	for number := range want {
		if !set.remove(number) {
			t.Fatalf("%d is missing", number)
		}
	}
	if set.count != 0 || set.bytes() != 0 {
		t.Errorf("the empty set has %d numbers and %d bytes", set.count, set.bytes())
	}
}
