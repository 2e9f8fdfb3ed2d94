package front

import (
	"fmt"

	"github.com/larder-db/larder/internal/invariants"
)

// account has the totals that a front updates with each change. Budgets, eviction and the throttling of writes depend on them.
type account struct {
	entries    int64
	live       int64    // bytes of the blocks of entries, tables and old versions
	tombstones int64    // bytes
	dirtyKeys  [3]int64 // by Tag
	dirtyBytes [3]int64
}

// maxCheckedEntries limits the time that checkAccount takes under the exclusive lock.
const maxCheckedEntries = 1 << 14

// checkAccount asserts that the totals of a small front equal the sums over its blocks.
func (f *Front) checkAccount() {
	if !invariants.Enabled || f.entries > maxCheckedEntries {
		return
	}
	if recorded, counted := f.recordedAccount(), f.countBlocks(); recorded != counted {
		invariants.Check(false, fmt.Sprintf("the front has recorded %+v, but holds %+v", recorded, counted))
	}
}

func (f *Front) recordedAccount() account {
	return account{entries: f.entries, live: f.arena.live, tombstones: f.tombstones, dirtyKeys: f.dirtyKeys, dirtyBytes: f.dirtyBytes}
}

// countBlocks computes the account from the segments.
func (f *Front) countBlocks() account {
	sum := account{live: f.heldBytes()}
	for i := range f.segments {
		seg := &f.segments[i]
		if seg.table == 0 {
			continue
		}
		sum.live += int64(blockSize(tableHeader + cellsOf(seg.homes)*8))
		for _, c := range f.cells(seg) {
			if c == 0 {
				continue
			}
			sum.addEntry(f.arena, cellRef(c))
			isHidden := seg.allDirty&partOf(cellFP(c)) != 0 && tagOf(f.arena.meta(cellRef(c))) == Clean
			invariants.Check(!isHidden, "eviction skips a clean entry")
		}
	}
	return sum
}

func (sum *account) addEntry(a *arena, r Ref) {
	m, size := a.meta(r), int64(blockSize(a.blockLen(r)))
	sum.entries++
	sum.live += size
	if blockType(m) == blockTombstone {
		sum.tombstones += size
	}
	if tag := tagOf(m); tag != Clean {
		sum.dirtyKeys[tag]++
		sum.dirtyBytes[tag] += size
	}
}
