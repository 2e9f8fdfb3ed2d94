package main

import (
	"testing"

	"github.com/larder-db/larder/server"
)

// With a limit below the memory that a collection cannot free, the collector runs continuously, even on an idle server.
func TestHeapTargetLeavesRoomForGarbage(t *testing.T) {
	const mib = 1 << 20
	for _, maxmemory := range []int64{16 * mib, 64 * mib, 8192 * mib} {
		for _, live := range []int64{mib, 17 * mib, 900 * mib} {
			for _, fragmented := range []int64{0, live / 2, 3 * live} {
				m := runtimeMemory{live: live, metadata: 8 * mib, fragmented: fragmented}
				room := cappedHeapTarget(maxmemory, server.HeapLimit(maxmemory, 0), m) - m.live - m.metadata - m.fragmented
				if want := max(live/8, minGarbage); room < want {
					t.Errorf("maxmemory %d, %+v: room for %d bytes of garbage, want at least %d", maxmemory, m, room, want)
				}
			}
		}
	}
}

// The resident size may exceed maxmemory by a quarter, so a large block cache and queries must not bring more garbage.
func TestGarbageStaysWithinAQuarterOfMaxmemory(t *testing.T) {
	for _, maxmemory := range []int64{64 << 20, 8 << 30} {
		m := runtimeMemory{live: maxmemory * 3 / 4, metadata: 8 << 20}
		if room := heapTarget(maxmemory, m) - m.live - m.metadata; room > maxmemory/4 {
			t.Errorf("maxmemory %d: room for %d bytes of garbage, want at most %d", maxmemory, room, maxmemory/4)
		}
	}
}

func TestModerateFragmentationDoesNotRaiseHeapTarget(t *testing.T) {
	compact := runtimeMemory{live: 100 << 20, metadata: 8 << 20}
	fragmented := compact
	fragmented.fragmented = compact.live / 4
	if got, want := heapTarget(256<<20, fragmented), heapTarget(256<<20, compact); got != want {
		t.Errorf("the target is %d, want %d", got, want)
	}
}

func TestReadRuntimeMemory(t *testing.T) {
	if m := readRuntimeMemory(); m.metadata <= 0 || m.live < 0 || m.fragmented < 0 {
		t.Errorf("readRuntimeMemory() = %+v", m)
	}
}

func TestSmallHeapHasRoomForGarbageUpToAQuarterOfMaxmemory(t *testing.T) {
	m := runtimeMemory{live: 32 << 20, metadata: 8 << 20}
	for maxmemory, want := range map[int64]int64{32 << 20: minGarbageCap, 96 << 20: 24 << 20, 256 << 20: usualGarbage} {
		if room := heapTarget(maxmemory, m) - m.live - m.metadata; room != want {
			t.Errorf("maxmemory %d: room for %d bytes of garbage, want %d", maxmemory, room, want)
		}
	}
}
