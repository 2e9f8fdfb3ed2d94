package raftfsm

import (
	"context"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/raftfsm/condition"
)

// The interfaces in this file group the callbacks of Options by which a group asks and notifies its node. Options documents
// each of them. Every method may be called whether or not its callback is set.

// nodeHealth reports on the node's disk and links, and on the fitness of other nodes.
type nodeHealth interface {
	isDiskFull() bool
	isShortOfSpace() bool
	isStalled() bool
	isResigning() bool
	isUnreachable(raft.ServerID) bool
	nodeCondition() condition.Set
	rankSuccessors(ctx context.Context, voters []raft.ServerID, damaged bool) ([]raft.ServerID, error)
}

// nodeBudget limits the CPU time and the disk space that the group spends on other replicas and on backups.
type nodeBudget interface {
	newCopyPace() func()
	newSendStep(export bool) func(bytes int, urgent bool)
	hasSpareCPUs() bool
	// retention returns the current limits for Options.KeepBytes and Options.PinBytes.
	retention() (keepBytes, pinBytes int64)
	catchUpLimits() CatchUpLimits
}

// groupOwner is notified of the group's events.
type groupOwner interface {
	leadershipChanged(leads bool)
	holdCommands(ctx context.Context) (release func())
	snapshotHasNoSpace(index, term uint64)
	// reportsRollbacks reports whether rollbackBatch may be called.
	reportsRollbacks() bool
	rollbackBatch() *engine.Batch
	fatal(error)
}

// callbacks implements these interfaces with Options that have their defaults.
type callbacks struct{ o *Options }

func (c callbacks) isDiskFull() bool                    { return c.o.DiskFull != nil && c.o.DiskFull() }
func (c callbacks) isShortOfSpace() bool                { return c.o.ShortOfSpace != nil && c.o.ShortOfSpace() }
func (c callbacks) isStalled() bool                     { return c.o.Stalled() }
func (c callbacks) isResigning() bool                   { return c.o.Resigning() }
func (c callbacks) isUnreachable(id raft.ServerID) bool { return c.o.IsUnreachable(id) }
func (c callbacks) nodeCondition() condition.Set        { return c.o.NodeCondition() }

func (c callbacks) rankSuccessors(ctx context.Context, voters []raft.ServerID, damaged bool) ([]raft.ServerID, error) {
	if c.o.RankSuccessors == nil || len(voters) == 0 {
		return voters, nil
	}
	return c.o.RankSuccessors(ctx, voters, damaged)
}

func (c callbacks) newCopyPace() func() { return c.o.NewCopyPace() }
func (c callbacks) hasSpareCPUs() bool  { return c.o.HasSpareCPUs != nil && c.o.HasSpareCPUs() }

func (c callbacks) newSendStep(export bool) func(bytes int, urgent bool) {
	switch {
	case c.o.NewSendStep != nil:
		return c.o.NewSendStep(export)
	case export:
		return unlessUrgent(c.o.NewExportPace())
	}
	return unlessUrgent(c.o.NewCopyPace())
}

func (c callbacks) retention() (keepBytes, pinBytes int64) {
	if c.o.RetainLimits == nil {
		return c.o.KeepBytes, c.o.PinBytes
	}
	keepBytes, pinBytes = c.o.RetainLimits()
	return min(keepBytes, c.o.KeepBytes), min(pinBytes, c.o.PinBytes)
}

func (c callbacks) catchUpLimits() CatchUpLimits {
	if c.o.CatchUpLimits == nil {
		return CatchUpLimits{}
	}
	return c.o.CatchUpLimits()
}

func (c callbacks) leadershipChanged(leads bool) { c.o.OnLeadership(leads) }
func (c callbacks) reportsRollbacks() bool       { return c.o.OnRollback != nil }
func (c callbacks) rollbackBatch() *engine.Batch { return c.o.OnRollback() }
func (c callbacks) fatal(err error)              { c.o.Fatal(err) }

func (c callbacks) holdCommands(ctx context.Context) (release func()) {
	if c.o.HoldCommands == nil {
		return func() {}
	}
	return c.o.HoldCommands(ctx)
}

func (c callbacks) snapshotHasNoSpace(index, term uint64) {
	if c.o.OnSnapshotNoSpace != nil {
		c.o.OnSnapshotNoSpace(index, term)
	}
}
