package keyspace

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/value"
)

// A volatile policy follows its rule even if hardly any key has a TTL.
func TestHandFindsRareTimedKeys(t *testing.T) {
	const permanent, timed = 30_000, 100
	for name, others := range map[string]int{"from the expiry index": 0, "from a larger sample": 4 * permanent} {
		t.Run(name, func(t *testing.T) {
			if testing.Short() && others > 0 {
				t.Skip("needs a long expiry index")
			}
			h := open(t, vfs.NewMem())
			defer h.close()
			h.write(func(tx *Tx) {
				for i := range permanent {
					tx.Put(0, fmt.Append(nil, "p", i), Entry{Kind: value.String})
				}
				for i := range others {
					tx.Put(1, fmt.Append(nil, "o", i), Entry{Kind: value.String, Expire: 1 << 50})
				}
			})
			for i := range timed {
				h.SetRecencyClock(uint32(i))
				h.set(fmt.Sprint("k", i), "v", 1<<50+int64(i))
			}
			h.checkpoint()
			for _, prefer := range []Preference{LeastRecent, SoonestDue} {
				v := newVictims(h)
				v.RestrictTo(0)
				hand := v.NewHand()
				for _, k := range h.evictByHand(hand, EvictionRule{Prefer: prefer, Timed: true, Samples: 5}, timed/5) {
					if k.Key[0] != 'k' || numberOf(string(k.Key)) >= timed*2/3 {
						t.Errorf("preference %d: %q is evicted before older keys", prefer, k.Key)
					}
				}
				if isListed := hand.plan.timed != nil; isListed != (others == 0) {
					t.Errorf("the keys with a TTL have been listed: %t", isListed)
				}
			}
		})
	}
}
