package raftfsm

import (
	"math"
)

// This file has the accessors and shorthands that only tests use.

// MaxInFlight returns the maximum number of batches in flight, across all event loops.
func (g *Group) MaxInFlight() int { return g.opts.MaxInFlight }

// CutLog removes the entries below the last checkpoint that need not be retained. Every checkpoint does this too.
// Calling it for an idle shard also lets the log copy the retained entries forward, so that old files can be deleted.
func (g *Group) CutLog() error { return g.CutLogTo(math.MaxInt64) }
