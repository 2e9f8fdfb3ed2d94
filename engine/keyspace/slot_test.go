package keyspace

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/larder-db/larder/engine/front"
)

// Compares Slot with a bitwise CRC, for key lengths around the multiples of the eight bytes that it processes at once.
func TestSlotIsCRC16(t *testing.T) {
	if s := Slot([]byte("123456789")); s != 0x31c3 { // the check value of CRC-16/XMODEM
		t.Fatalf("the slot is %#x, want 0x31c3", s)
	}
	rnd := rand.New(rand.NewPCG(1, 2))
	for n := range 2000 {
		key := make([]byte, n%40)
		for i := range key {
			if key[i] = byte(rnd.Uint32()); key[i] == '{' {
				key[i] = 0
			}
		}
		crc := uint16(0)
		for _, b := range key {
			crc ^= uint16(b) << 8
			for range 8 {
				top := crc >> 15
				crc = crc<<1 ^ 0x1021*top
			}
		}
		if s := Slot(key); s != crc%front.Slots {
			t.Fatalf("key %q: slot %d, want %d", key, s, crc%front.Slots)
		}
		if s := Slot(append(append([]byte("a{"), key...), "}b"...)); len(key) > 0 && key[0] != '}' && !hasBrace(key) && s != crc%front.Slots {
			t.Fatalf("key with the tag %q: slot %d, want %d", key, s, crc%front.Slots)
		}
	}
}

func hasBrace(key []byte) bool {
	return slices.Contains(key, '}')
}

func BenchmarkSlot(b *testing.B) {
	key := []byte("key:000000123456")
	for b.Loop() {
		key[15] ^= byte(Slot(key)) & 1
	}
}
