package front

import (
	"math/rand/v2"
	"testing"
)

// The table knows the idle times of the keys that are evicted next within a fraction, in whichever order it has learned of their uses.
func TestAgesFollowTheTimesOfUse(t *testing.T) {
	const keys, start = 20_000, 1_000_000
	rng := rand.New(rand.NewPCG(1, 2))
	for name, delay := range map[string]func() uint32{
		"as they happen":       func() uint32 { return 0 },
		"after a stay":         func() uint32 { return keys / 2 },
		"some of them at once": func() uint32 { return keys / 2 * min(rng.Uint32N(100), 1) },
		"in any order":         func() uint32 { return rng.Uint32N(keys) },
	} {
		t.Run(name, func(t *testing.T) {
			var f Front
			f.SetClock(start - keys)
			f.SetAgesSize(2*keys*AgeBytesPerKey, keys) // so that buckets still have the keys that are checked
			var usedAt []uint32
			var locs []Loc
			sp, now := new(Space), uint32(start)
			for ; now < start+10*keys; now++ {
				f.SetClock(now)
				locs, usedAt = append(locs, Loc{Space: sp, Hash: rng.Uint64() >> 16}), append(usedAt, now-delay())
				f.TouchCold(&locs[len(locs)-1], FreshUse(usedAt[len(locs)-1]), nil)
			}
			var checked, wrong int
			for i := range locs {
				idle := now - usedAt[i]
				if bound := f.ColdIdle(&locs[i]); bound > idle {
					t.Fatalf("a key has been idle for %d s, and its lower bound is %d s", idle, bound)
				}
				if idle < keys*3/4 || idle > keys*5/4 {
					continue
				}
				checked++
				if at, ok := f.ColdUseTime(&locs[i]); !ok || distance(at, usedAt[i]) > idle/8 {
					wrong++
				}
			}
			if t.Logf("%d of %d are wrong", wrong, checked); wrong > checked/20 {
				t.Error("want at most one in twenty")
			}
		})
	}
}
