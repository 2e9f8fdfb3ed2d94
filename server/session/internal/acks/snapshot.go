package acks

import (
	"iter"
	"math"
	"slices"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/server/internal/clustering/membership"
)

// Request is what a WAIT or WAITAOF asks for.
type Request struct {
	Replicas int64 // that must have the writes
	Synced   bool  // it is a WAITAOF: replicas count only once they have synced the writes
	Local    bool  // this node must have synced the writes too
}

// Parse parses a WAIT or WAITAOF with the right number of arguments. ok is false if they are unusual.
func Parse(args [][]byte) (_ Request, ok bool) {
	var numbers [3]int64
	for i, arg := range args[1:] {
		n, valid := value.ParseInt(arg)
		if !valid || n < 0 || n > math.MaxInt32 {
			return Request{}, false
		}
		numbers[i] = n
	}
	if len(args) == 3 {
		return Request{Replicas: numbers[0]}, true
	}
	return Request{Replicas: numbers[1], Synced: true, Local: numbers[0] > 0}, numbers[0] <= 1
}

// Goal is a request for certain writes.
type Goal struct {
	Request
	Positions []Position
	Logged    int64 // Snapshot.Logged when the wait began
}

// Snapshot is the replication progress at one point in time.
type Snapshot struct {
	Self   string   // this node's ID
	Led    []uint32 // the shards that it leads
	Logged int64    // offset up to which its log is written
	Synced int64    // offset up to which that is synced
	// Load returns the progress of a shard. It is called on first use.
	Load func(shard uint32) membership.ShardProgress

	loaded map[uint32]*membership.ShardProgress
}

func (s *Snapshot) progress(shard uint32) *membership.ShardProgress {
	if s.loaded == nil {
		s.loaded = map[uint32]*membership.ShardProgress{}
	}
	if s.loaded[shard] == nil {
		s.loaded[shard] = new(s.Load(shard))
	}
	return s.loaded[shard]
}

// Current returns the applied positions of the shards that this node leads, and whether there are any.
func (s *Snapshot) Current() (positions []Position, ok bool) {
	for _, shard := range s.Led {
		positions = append(positions, Position{shard, s.progress(shard).Applied})
	}
	return positions, len(positions) > 0
}

// LeadsAll reports whether this node leads the shards of all positions.
func (s *Snapshot) LeadsAll(positions []Position) bool {
	return !slices.ContainsFunc(positions, func(p Position) bool { return !slices.Contains(s.Led, p.Shard) })
}

// Count returns whether this node has synced the writes of g (0 or 1), how many replicas have them, and whether that satisfies g.
func (s *Snapshot) Count(g *Goal) (local, replicas int64, enough bool) {
	if s.Synced >= g.Logged {
		local = 1
	}
	for i, p := range g.Positions {
		n := int64(0)
		for _, r := range s.progress(p.Shard).Replicas {
			if !g.Synced && r.Held >= p.Index || g.Synced && r.Synced >= p.Index {
				n++
			}
		}
		if i == 0 || n < replicas {
			replicas = n
		}
	}
	return local, replicas, replicas >= g.Replicas && (!g.Local || local > 0)
}

// MissingSyncs yields the shards and the nodes that have the writes of g, and that must still sync them.
func (s *Snapshot) MissingSyncs(g *Goal) iter.Seq2[uint32, string] {
	return func(yield func(uint32, string) bool) {
		if !g.Synced {
			return
		}
		for _, p := range g.Positions {
			if g.Local && s.Synced < g.Logged && !yield(p.Shard, s.Self) {
				return
			}
			for _, r := range s.progress(p.Shard).Replicas {
				if g.Replicas > 0 && r.Held >= p.Index && r.Synced < p.Index && !yield(p.Shard, r.Node) {
					return
				}
			}
		}
	}
}
