package route

import (
	"math"

	"github.com/larder-db/larder/internal/invariants"
)

// Flight describes the unfinished calls of one client, and admits further ones so that none overtakes another on its slot. All of
// them were planned under one generation of the routing, and belong to one Lane. Between calls, it describes the latest ones.
type Flight struct {
	generation  uint64 // of the routing; 0 unless it has several shards
	lane        Lane
	slot        int    // of all calls, or NoSlot
	localShards uint64 // has bit ID%64 for each shard in whose batches they may be
}

// Begin admits a call while the client has no unfinished ones.
func (f *Flight) Begin(p *Plan, generation uint64) {
	invariants.Check(p.Refusal == "", "route: a refused request becomes a call")
	*f = Flight{generation: generation, lane: p.Lane, slot: p.Slot}
}

// Join reports whether a call may be issued beside the unfinished ones. hasLocal is false if none of those is in a batch.
func (f *Flight) Join(p *Plan, generation uint64, hasLocal bool) bool {
	invariants.Check(p.Refusal == "", "route: a refused request becomes a call")
	switch {
	case f.generation != generation || f.lane != p.Lane || p.Lane == Alone:
		return false
	case p.Slot != NoSlot && p.Slot == f.slot:
	case p.FollowsAll:
		return false
	default:
		f.slot = NoSlot
	}
	if !hasLocal {
		f.localShards = 0
	}
	return true
}

// Close makes further calls wait for the unfinished ones.
func (f *Flight) Close() { f.lane = Alone }

// AddMessage records a call that belongs to no slot, whatever its plan has.
func (f *Flight) AddMessage() { f.slot = NoSlot }

// AddLocal records that a call may join a batch of a local shard.
func (f *Flight) AddLocal(shard uint32) { f.localShards |= 1 << (shard % 64) }

// AddAnyLocal is AddLocal for an unknown shard.
func (f *Flight) AddAnyLocal() { f.localShards = math.MaxUint64 }

// MayBeBatched reports whether calls may be in the batches of a shard.
func (f *Flight) MayBeBatched(shard uint32) bool { return f.localShards>>(shard%64)&1 != 0 }

// Generation returns the generation of the calls' routing.
func (f *Flight) Generation() uint64 { return f.generation }
