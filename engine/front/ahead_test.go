package front

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

// A batched lookup returns the same locations as individual lookups, for missing keys and colliding fingerprints too.
func TestFindTogetherMatchesFind(t *testing.T) {
	weak := func(key []byte) uint64 { return strongHash(key) &^ (1<<36 - 1) } // 12 bits, so that many keys collide
	for name, hash := range map[string]func([]byte) uint64{"strong": strongHash, "weak": weak} {
		t.Run(name, func(t *testing.T) {
			const n = 20_000 / raceFactor
			f := newFront(t, hash, func(key []byte) uint16 { return uint16(key[3] % 3) }) // each slot has many segments
			sp, empty := f.AddSpace(0, nil, 0), f.AddSpace(1, nil, 0)
			for i := range n {
				put(t, f, sp, number(i), bytes.Repeat(number(i), i%100))
			}
			rnd := rand.New(rand.NewPCG(3, 4))
			found := 0
			for range 2 * n / Window {
				keys := make([]Loc, 1+rnd.IntN(Window))
				for i := range keys {
					keys[i] = Loc{Space: sp, Key: number(rnd.IntN(2 * n))}
					if rnd.IntN(20) == 0 {
						keys[i].Space = empty
					}
					keys[i].Slot, keys[i].Hash = f.Place(sp, keys[i].Key)
				}
				f.FindTogether(keys)
				for _, k := range keys {
					l := f.Find(k.Space, k.Slot, k.Hash, k.Key)
					if k.slot != l.slot || k.seg != l.seg || k.cell != l.cell || k.ref != l.ref || string(k.Key) != string(l.Key) {
						t.Fatalf("FindTogether returned %+v, Find %+v", k, l)
					}
					if l.Known() {
						found++
					}
				}
			}
			if found < n/2 {
				t.Fatalf("found %d keys, want at least %d", found, n/2)
			}
		})
	}
}
