package hll

import (
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
)

// randomDense returns a dense sketch with a stale estimate, whose registers are below limit.
func randomDense(t *testing.T, random *rand.Rand, limit int) []byte {
	s := Sketch{Bytes: New()}
	if err := s.MakeDense(); err != nil {
		t.Fatal(err)
	}
	for i := range registers {
		Put(s.Bytes, i, uint8(random.IntN(limit)))
	}
	Outdate(s.Bytes)
	return s.Bytes
}

// TestWordsMatchRegisters compares the functions that take eight registers at a time with Get.
func TestWordsMatchRegisters(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	a, b := randomDense(t, random, 1<<registerBits), randomDense(t, random, 1<<registerBits)
	var union Registers
	for _, sketch := range [][]byte{a, b} {
		if err := union.Merge(sketch); err != nil {
			t.Fatal(err)
		}
	}
	var got, want histogram
	for i := range registers {
		if higher := max(Get(a, i), Get(b, i)); union[i] != higher {
			t.Fatalf("register %d of the union is %d, want %d", i, union[i], higher)
		}
		want[Get(a, i)]++
	}
	if got.addDense(a[headerSize:], 1); got != want {
		t.Errorf("histogram %v, want %v", got, want)
	}
}

// TestCounterMatchesCount changes and counts different sketches concurrently, under the same few names and under more names than
// there are copies.
func TestCounterMatchesCount(t *testing.T) {
	var c Counter
	var wg sync.WaitGroup
	for i, names := range []int{1, 3, 4 * countedSketches} {
		random := rand.New(rand.NewPCG(1, uint64(i)))
		b := randomDense(t, random, 2)
		wg.Go(func() {
			for range 600 {
				for range random.IntN(20) {
					Put(b, random.IntN(registers), uint8(random.IntN(6)))
				}
				got, err := c.Count([]byte(strconv.Itoa(random.IntN(names))), b)
				if want, _ := Count(b); got != want || err != nil {
					t.Errorf("got %d, %v, want %d", got, err, want)
					return
				}
			}
		})
	}
	wg.Wait()
}
