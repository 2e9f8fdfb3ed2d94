package waiting

import "github.com/larder-db/larder/internal/tables"

// Ending a lease early is always safe: its fill is refused, and a waiter gets the next lease.

const (
	// buildBytes is the estimated memory of a build without its key: the struct, its timer and its entry in the map.
	buildBytes = 384
	// shedSamples is the number of leases of which the oldest one is shed.
	shedSamples = 8
	// maxShedPerLease and maxShedPerLimit bound the leases that are shed for a new one, and when the limit is set.
	maxShedPerLease = 4
	maxShedPerLimit = 4096
)

func (b *build) bytes() int { return buildBytes + tables.TextBytes(len(b.key)) }

// Table describes the memory of the leases.
func (r *Leases) Table() tables.Table {
	return tables.Table{Kind: tables.Leases, Bytes: r.memory.Bytes(), SetLimit: r.limitMemory}
}

func (r *Leases) limitMemory(bytes int64) {
	r.memory.SetLimit(bytes)
	if r.memory.IsOver() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.shedLocked(maxShedPerLimit)
	}
}

// shedLocked ends up to count old leases while their memory exceeds its limit.
func (r *Leases) shedLocked(count int) {
	for ; count > 0 && r.memory.IsOver(); count-- {
		var oldest *build
		samples := 0
		for _, b := range r.mu.builds {
			if !b.filling && (oldest == nil || b.grantedAt < oldest.grantedAt) {
				oldest = b
			}
			samples++
			if samples == shedSamples {
				break
			}
		}
		if oldest != nil {
			r.endLocked(oldest)
		}
	}
}
