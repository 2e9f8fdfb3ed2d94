package value

import (
	"math/bits"
	"math/rand/v2"
	"testing"
)

func TestCountOnesAtEveryLengthAndAlignment(t *testing.T) {
	b := make([]byte, 1<<20+300)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // it never fails
	check := func(part []byte) {
		want := 0
		for _, c := range part {
			want += bits.OnesCount8(c)
		}
		if got := countOnes(part); got != int64(want) {
			t.Fatalf("%d bytes have %d set bits, want %d", len(part), got, want)
		}
	}
	check(b)
	for size := range 300 {
		check(b[size%33:][:size])
	}
}
