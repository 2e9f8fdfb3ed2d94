// Package acks decides whether enough replicas have the writes of a client, for WAIT and WAITAOF.
//
// These commands cover the shards to which the connection has written. Their result is the minimum, over those shards, of the number
// of replicas that have the writes. For a connection without writes, they cover the current state of all shards that this node leads.
//
// # Invariants
//
//   - Writes has at most one position for each shard.
//   - A Snapshot counts a replica only if it has all entries up to a position, so the count is never too high.
package acks

import (
	"slices"

	"github.com/larder-db/larder/internal/invariants"
)

// Position is an index in a shard's log.
type Position struct {
	Shard uint32
	Index uint64
}

// Writes describes the writes of one client.
type Writes struct {
	latest  Position   // the most recent write; Index is 0 if there is none
	others  []Position // the last writes to other shards
	hasLost bool
}

// Record records a write. It is optimized for many consecutive writes to one shard.
func (x *Writes) Record(at Position) {
	if x.latest.Shard != at.Shard {
		x.leaveShard(at.Shard)
	}
	x.latest = at
}

// leaveShard moves the latest write to the others, in place of the one to the next shard.
func (x *Writes) leaveShard(next uint32) {
	x.others = slices.DeleteFunc(x.others, func(p Position) bool {
		invariants.Check(p.Shard != x.latest.Shard || x.latest.Index == 0, "a shard has two last writes")
		return p.Shard == next
	})
	if x.latest.Index != 0 {
		x.others = append(x.others, x.latest)
	}
}

// Forget forgets the positions of all writes.
func (x *Writes) Forget() { x.latest, x.others = Position{}, nil }

// positions returns nil if there were no writes.
func (x *Writes) positions() []Position {
	if x.latest.Index == 0 {
		return nil
	}
	return append([]Position{x.latest}, x.others...)
}

// Covered returns the positions that a WAIT covers. It returns false if this node does not lead all of their shards. It then forgets
// the writes to those shards, so that a later WAIT for writes to other shards can succeed.
func (x *Writes) Covered(s *Snapshot) (_ []Position, ok bool) {
	positions := x.positions()
	if positions == nil {
		return s.Current()
	}
	if s.LeadsAll(positions) {
		return positions, true
	}
	x.Forget()
	for _, p := range positions {
		if slices.Contains(s.Led, p.Shard) {
			x.Record(p)
		}
	}
	return nil, false
}

// NoteFailure records the code of an error that a write has got.
func (x *Writes) NoteFailure(code string) {
	x.hasLost = x.hasLost || code == "INDETERMINATE" || code == "CLUSTERDOWN"
}

// HasLost reports whether a write since the last ForgetLost may have been lost with its leader.
func (x *Writes) HasLost() bool { return x.hasLost }

// ForgetLost resets HasLost.
func (x *Writes) ForgetLost() { x.hasLost = false }
