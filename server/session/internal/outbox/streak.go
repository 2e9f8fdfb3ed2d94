package outbox

// Streak describes a client's latest calls in cluster mode. The commit of a script or a transaction publishes its messages, so it
// may join only calls that are executed in order with it.
type Streak struct {
	shard                 uint32
	slot                  int
	shardStart, slotStart uint64 // the first of the consecutive calls on that shard, and on that slot
}

// Add records the call seq.
func (x *Streak) Add(shard uint32, slot int, seq uint64) {
	if shard != x.shard {
		x.shard, x.shardStart = shard, seq
	}
	if slot != x.slot {
		x.slot, x.slotStart = slot, seq
	}
}

// Start returns the first of the consecutive calls that a new call seq could not overtake: those on its shard, or during a
// migration, which may freeze some slots, those on its slot.
func (x Streak) Start(shard uint32, slot int, seq uint64, isMigrating bool) uint64 {
	x.Add(shard, slot, seq)
	if isMigrating {
		return max(x.shardStart, x.slotStart)
	}
	return x.shardStart
}
