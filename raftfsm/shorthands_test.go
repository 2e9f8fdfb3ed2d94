package raftfsm

import (
	"maps"
	"math"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
)

// This file has the accessors and shorthands that only tests use.

// MaxInFlight returns the maximum number of batches in flight, across all event loops.
func (g *Group) MaxInFlight() int { return g.opts.MaxInFlight }

// CutLog removes the entries below the last checkpoint that need not be retained. Every checkpoint does this too.
// Calling it for an idle shard also lets the log copy the retained entries forward, so that old files can be deleted.
func (g *Group) CutLog() error { return g.CutLogTo(math.MaxInt64) }

// Voters returns the number of voters in the latest configuration.
func (r *Remains) Voters() (n int) {
	for _, s := range r.Servers {
		if s.Suffrage == raft.Voter {
			n++
		}
	}
	return n
}

// Group returns the given group's part of the store. Call it once each time the group is opened.
func (m *MemoryStable) Group(id uint32) raft.StableStore { return &groupStable{records: m, group: id} }

// retain sets the limits of the retained log.
func (o *Options) retain(keep, pin int64) {
	o.RetainLimits = func() (int64, int64) { return keep, pin }
}

// MemoryStable is a stable store without a file.
type MemoryStable struct {
	mu struct {
		lock.Leaf
		records map[string][]byte
	}
}

// NewMemoryStable returns an empty MemoryStable.
func NewMemoryStable() *MemoryStable {
	m := &MemoryStable{}
	m.mu.records = make(map[string][]byte)
	return m
}

func (m *MemoryStable) get(key []byte) []byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.mu.records[string(key)])
}

func (m *MemoryStable) put(key, value []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.records[string(key)] = slices.Clone(value)
	return nil
}

// all returns the records by key.
func (m *MemoryStable) all() map[string][]byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.mu.records)
}
