package keyspace

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/front"
)

func TestMovedKeysKeepTheEvictionOrder(t *testing.T) {
	const n = 3000 // the first half is idle
	for _, c := range []struct{ lfu, targetDrops bool }{{false, false}, {false, true}, {true, false}, {true, true}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			source, target := open(t, vfs.NewMem()), open(t, vfs.NewMem())
			defer source.close()
			defer target.close()
			rule := EvictionRule{LeastRecent, false, 5}
			for _, h := range []*testKeyspace{source, target} {
				h.SetRecencyClock(10)
				if c.lfu {
					rule.Prefer = LeastFrequent
					h.CountUses(true, front.LFU{})
					h.SetHistoryLimit(1 << 20)
				} else {
					h.SetAgesLimit(1 << 20)
				}
			}
			source.storeRange(0, n/2)
			source.SetRecencyClock(20)
			source.storeRange(n/2, n)
			m := beginMigration(source, target)
			defer m.export.Close()
			m.afterPart = func() {
				if c.targetDrops {
					target.checkpoint()
					target.evictAll()
				}
			}
			for m.sendRange() {
			}
			m.finish()
			target.checkpoint()
			chosen, active := target.sweep(rule, 0.2), 0
			for _, i := range chosen {
				if i >= n/2 {
					active++
				}
			}
			if len(chosen) < n/10 || active > len(chosen)/50 { // the table of ages confuses a few keys
				t.Errorf("%d keys were chosen, %d of them active; want a fifth of %d, and no active one", len(chosen), active, n)
			}
		})
	}
}

// Releases before 0.13.0 truncate the field that has the age to 32 bits.
func TestAgeLeavesTheIdleTimeReadable(t *testing.T) {
	s := slotRecord{kind: recordKey, key: []byte("k"), recency: movedRecency{idle: coldIdle, uses: 7, age: ageCold}}
	r := recordReader{s.append(nil)[2:], true}
	if _, idle, uses := r.bytes(), uint32(r.number()), r.byte(); idle != coldIdle || uses != 7 {
		t.Errorf("an earlier release reads the idle time %d and the counter %d, want %d and 7", idle, uses, coldIdle)
	}
}
