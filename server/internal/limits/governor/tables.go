package governor

import "slices"

// The tables that clients can grow (package tables) are charged like connections. Those that can shed entries use the memory that the
// data leaves free, and get a fixed share while the data needs all of it.
//
// If all data is in memory, a smaller budget deletes keys or refuses writes. The fronts then give nothing to the tables that can shed, nor
// to those that end with a request.

// TableBudget describes the memory that the tables of a node compete for, in bytes.
type TableBudget struct {
	MaxMemory   int64
	Fronts      int64 // the budget of the fronts before ConnectionCharge
	AllInMemory bool  // a smaller budget would evict keys, or refuse writes
	Data        int64 // the memory that the fronts use
	Fixed       int64 // connections, and the lasting tables that cannot shed
	Transient   int64 // the tables that end with a request
}

// Room returns the bytes that are left for the tables that can shed.
func (b TableBudget) Room() int64 { return max(b.roomInFronts(), minTableRoom) }

// roomInFronts is Room without its minimum.
func (b TableBudget) roomInFronts() int64 {
	others := b.Fixed + b.Transient
	keep := b.Data
	if !b.AllInMemory {
		// A front never exceeds its budget for long, so only its growth into a margin can show that it needs more.
		available := b.Fronts - ConnectionCharge(b.MaxMemory, others)
		keep = min(b.Data+available/dataMarginDivisor, available-available/tableShareDivisor)
	}
	return max((b.Fronts-max(keep, MinFront)+connectionReserve(b.MaxMemory))*2/3-others, 0)
}

// Charges returns the heap of the connections and tables, given the size of the tables that can shed, and the part of it by which
// the fronts shrink.
func (b TableBudget) Charges(sheddable int64) (heap, fronts int64) {
	others := b.Fixed + b.Transient
	heap = ConnectionCharge(b.MaxMemory, others+min(sheddable, b.Room())) // the excess is being shed
	if b.AllInMemory {
		return heap, ConnectionCharge(b.MaxMemory, b.Fixed)
	}
	return heap, ConnectionCharge(b.MaxMemory, others+min(sheddable, b.roomInFronts()))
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
