package governor

import "slices"

// The tables that clients can grow (package tables) are charged like connections. They shed entries only when the fronts have
// nothing more to give. If all data is in memory, the fronts give nothing to the tables that can shed, which use the free memory.

// TableBudget describes the memory that the tables of a node compete for, in bytes.
type TableBudget struct {
	MaxMemory   int64
	Fronts      int64 // the budget of the fronts before ConnectionCharge
	AllInMemory bool  // a smaller budget would evict keys, or refuse writes
	Data        int64 // the memory that the fronts use
	Fixed       int64 // connections, and the tables that cannot shed
}

// Room returns the bytes that are left for the tables that can shed.
func (b TableBudget) Room() int64 {
	minFronts := int64(MinFront)
	if b.AllInMemory {
		minFronts = max(minFronts, b.Data)
	}
	return max((b.Fronts-minFronts+connectionReserve(b.MaxMemory))*2/3-b.Fixed, minTableRoom)
}

// Charges returns the heap of the connections and tables, given the size of the tables that can shed, and the part of it by which
// the fronts shrink.
func (b TableBudget) Charges(sheddable int64) (heap, fronts int64) {
	heap = ConnectionCharge(b.MaxMemory, b.Fixed+min(sheddable, b.Room())) // the excess is being shed
	if b.AllInMemory {
		return heap, ConnectionCharge(b.MaxMemory, b.Fixed)
	}
	return heap, heap
}

// TableLimit returns one limit for tables of the given sizes, which share room. The largest ones shed first, so none can starve
// another. While room is left, each table may take all of it.
func TableLimit(room int64, sizes []int64) int64 {
	largest := int64(0)
	for i, size := range slices.Sorted(slices.Values(sizes)) {
		if share := room / int64(len(sizes)-i); size > share {
			return share
		}
		room -= size
		largest = size
	}
	return largest + room
}
