package raftfsm

import (
	"fmt"

	"github.com/hashicorp/raft"
)

// An archive is a continuous copy of the leader's log in backup storage. The group provides the applied entries, and
// retains those that are not archived yet (log_retain.go).

// archivePin describes the part of the log that is retained for the archive.
type archivePin struct {
	fromIndex uint64 // the last archived index; 0 if it is not known yet
	maxBytes  int64  // limit on the log retained below a checkpoint
}

// KeepForArchive retains the entry at index, the last archived one, and all later entries while this replica leads.
// Index 0 retains everything, for use until the archive's position is known. At most bytes of log are retained below a
// checkpoint.
func (g *Group) KeepForArchive(index uint64, bytes int64) {
	if p := g.archive.Load(); p == nil || *p != (archivePin{index, bytes}) {
		g.archive.Store(&archivePin{index, bytes})
	}
}

// KeepNoneForArchive cancels KeepForArchive.
func (g *Group) KeepNoneForArchive() { g.archive.Store(nil) }

// activeArchivePin returns the archive's pin if there is one and this replica must honor it. That is the case on the
// leader, and on the group's only member, which may take a checkpoint before it is elected.
func (g *Group) activeArchivePin() (p archivePin, ok bool) {
	pin := g.archive.Load()
	if pin == nil || g.raft().State() != raft.Leader && !g.isOnlyMember() {
		return p, false
	}
	return *pin, true
}

// Leadership returns the term in which this replica leads. ok equals CanRead.
func (g *Group) Leadership() (term uint64, ok bool) { return g.servingTerm() }

// Settled returns an index up to which all entries are applied. Later entries without commands may have been processed
// too.
func (g *Group) Settled() uint64 { return max(g.durableIndex(), g.opts.Engine.AppliedIndex()) }

// FirstIndex returns the first index in this replica's log. That entry may be a placeholder that has only a term.
func (g *Group) FirstIndex() (uint64, error) { return g.opts.Log.FirstIndex() }

// TermAt returns the term of the log entry at index, or raft.ErrLogNotFound.
func (g *Group) TermAt(index uint64) (uint64, error) { return termAt(g.opts.Log, index) }

// ReadSettled returns the entries after index, up to Settled. Their total size is at most bytes, except that the first
// is returned whatever its size. They end before a damaged entry. before is the term of the entry at index; if the log no longer has that entry, the
// error is raft.ErrLogNotFound. throttle is called after each entry. The entries carry the verdicts that stop their scripts.
func (g *Group) ReadSettled(index uint64, bytes int, throttle func()) (before uint64, entries []raft.Log, err error) {
	if index > 0 {
		if before, err = g.TermAt(index); err != nil {
			return 0, nil, err
		}
	}
	last := g.Settled() // first, so that the instance is not older than the one that has applied the entries
	verdicts := &g.running.Load().store.verdicts
	if err := verdicts.complete(index); err != nil {
		return 0, nil, err
	}
	size := 0
	for at := index + 1; at <= last; at++ {
		var l raft.Log
		if err := g.opts.Log.GetLog(at, &l); g.damage.entries.covers(err) && len(entries) > 0 {
			break
		} else if err != nil {
			return 0, nil, err
		}
		attachVerdicts(&verdicts.Table, &l)
		if size += len(l.Data); size > bytes && len(entries) > 0 {
			break
		}
		entries = append(entries, l)
		throttle()
	}
	// A concurrent snapshot install leaves a placeholder as the log's first entry, which must not be returned as data.
	first, err := g.FirstIndex()
	if err == nil && first > max(index, 1) {
		err = fmt.Errorf("%w: the log now begins at entry %d", raft.ErrLogNotFound, first)
	}
	if err != nil {
		return 0, nil, err
	}
	return before, entries, nil
}
