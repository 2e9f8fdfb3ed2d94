package raftfsm

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/internal/sys/diskwatch"
)

// logStore adapts the shard's log for Raft. It prefetches an entry's keys while the entry is being synced, caches and
// throttles reads, and never deletes the entry at the last checkpoint.
type logStore struct {
	Log
	group    *Group
	instance *instance
	engine   Engine

	lastAtOpen      uint64
	readAhead       readAhead
	cache           entryCache
	verdicts        logVerdicts
	suffixDeleted   bool          // a suffix was deleted; Raft's last index is stale until the next append
	unreadableIndex atomic.Uint64 // the last entry that load could not read
	termUnknown     atomic.Bool   // Raft has seen a placeholder without a term, and may mistake it for a conflict
}

var (
	_ raft.LogStore          = (*logStore)(nil)
	_ raft.MonotonicLogStore = (*logStore)(nil)
)

// newLogStore returns the store of an instance that begins with a log which ends at last.
func newLogStore(g *Group, i *instance, last uint64) *logStore {
	s := &logStore{Log: g.opts.Log, group: g, instance: i, engine: g.opts.Engine, lastAtOpen: last}
	s.verdicts.init(s.Log, g.durableIndex())
	s.readAhead.limit, s.readAhead.lastAtOpen = g.opts.ReadAhead, last
	return s
}

// FirstIndex always returns 0. Raft uses the first index for compaction, where DeleteRange does not need it, and to
// read the whole oldest entry every few seconds for an age metric that Larder does not use.
func (s *logStore) FirstIndex() (uint64, error) { return 0, nil }

// IsMonotonic tells Raft that the log cannot have gaps.
func (s *logStore) IsMonotonic() bool { return true }

// StoreLog stores one entry.
func (s *logStore) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs appends entries and starts prefetching their keys, so that the disk reads needed to apply them overlap with
// the sync and with replication. Configuration entries are synced under every appendfsync policy, because a replica
// that lost one could believe that it is the only voter. So are verdicts, whose scripts could end differently. On a full disk a follower rejects commands, to save the
// remaining space for Raft's own entries. A failure right after a suffix was deleted is fatal. The sync may outlast the call
// (log_sync.go).
func (s *logStore) StoreLogs(logs []*raft.Log) error {
	g, i := s.group, s.instance
	if slices.ContainsFunc(logs, isReport) { // the entries are in the log already
		return i.direct.Load().checkReports(logs)
	}
	if len(logs) == 0 {
		return nil
	}
	if err := g.followers.logSync.awaitAll(); err != nil { // S4
		return err
	}
	enforceBoundTerms(logs)
	convertVerdicts(logs)
	if !s.suffixDeleted && g.isFollowerOnFullDisk() && countCommands(logs) > 0 {
		return fmt.Errorf("%w: the disk is full", aof.ErrNoRoom)
	}
	for _, l := range logs {
		s.prefetchKeys(l)
	}
	write := g.opts.Disk.Begin(diskwatch.Append, int64(totalEntryBytes(logs)))
	finishSync, err := g.appendForRaft(i, logs)
	configuration := slices.ContainsFunc(logs, func(l *raft.Log) bool { return l.Type == raft.LogConfiguration })
	if err == nil && (configuration || slices.ContainsFunc(logs, isVerdict)) {
		err = g.opts.Sync()
	}
	if finishSync == nil {
		write.End()
	}
	if err != nil {
		s.handleStoreError(err, configuration)
		return err
	}
	s.suffixDeleted = false
	s.cache.add(logs)
	s.verdicts.add(logs...)
	g.summarize(i, logs...)
	if finishSync == nil {
		g.noteDurable(i, logs)
		return nil
	}
	g.followers.logSync.start(logs[0].Index, func() error {
		err := finishSync()
		write.End()
		if err == nil {
			g.noteDurable(i, logs)
		}
		return err
	})
	return nil
}

func (g *Group) isFollowerOnFullDisk() bool {
	running := g.running.Load()
	return g.opts.DiskFull() && running != nil && running.raft.State() != raft.Leader
}

// handleStoreError is called if entries could not be stored. configuration is set if one of them is a configuration.
func (s *logStore) handleStoreError(err error, configuration bool) {
	if s.suffixDeleted {
		s.group.opts.Fatal(fmt.Errorf("conflicting log entries were deleted, but their replacements cannot be stored: %w", err))
	}
	if configuration {
		s.group.onConfigRejected(s.instance)
	}
}

// storeDirect appends the commands of a direct round, and starts prefetching their keys.
func (s *logStore) storeDirect(logs []*raft.Log) error {
	for _, l := range logs {
		s.prefetchKeys(l)
	}
	defer s.group.opts.Disk.Begin(diskwatch.Append, int64(totalEntryBytes(logs))).End()
	return s.Log.StoreLogs(logs)
}

// prefetchKeys starts loading the keys of a command entry, unless applying is throttled.
func (s *logStore) prefetchKeys(l *raft.Log) {
	if l.Type == raft.LogCommand && !s.instance.pacer.isActive() && !s.group.damage.isHalted() {
		s.engine.Prefetch(l.Data)
	}
}

// GetLog reads an entry. Before the FSM starts, Raft only scans the tail for configurations, so the data of commands is
// omitted. During replay GetLog blocks if it gets too far ahead of the FSM. A large command that is not about to be
// applied is returned as a placeholder (log_placeholder.go).
func (s *logStore) GetLog(index uint64, l *raft.Log) error {
	err := s.getLog(index, l)
	switch {
	case err != nil:
	case !s.readAhead.running.Load():
		s.verdicts.add(l)
		s.group.summarize(s.instance, l)
	case isVerdict(l): // a follower reads an entry when it has been committed
		wakeUp(s.verdicts.changed)
	}
	return err
}

func (s *logStore) getLog(index uint64, l *raft.Log) error {
	if !s.readAhead.running.Load() {
		if err := s.Log.GetHead(index, l); err != nil && !s.damagedPlaceholder(index, l, err) {
			return err
		}
		return nil
	}
	var err error
	switch applied := s.engine.AppliedIndex(); {
	case s.cache.get(index, l):
	case index <= applied || s.group.damage.isHalted() || s.readAhead.isFull(applied):
		err = s.readOrPlaceholder(index, l)
	default:
		err = s.Log.GetLog(index, l)
	}
	if err != nil {
		return s.handleReadError(index, l, err)
	}
	if !s.group.damage.isHalted() {
		s.readAhead.add(l, s.engine.AppliedIndex)
	}
	return nil
}

// handleReadError returns the error that Raft should see for an unreadable entry. An entry below the checkpoint is
// reported as missing: only followers need it, and they get a snapshot instead. Raft would panic at a later entry. It
// gets a placeholder in l while the damage is repaired; failing that, an entry that has yet to reach the FSM is fatal.
func (s *logStore) handleReadError(index uint64, l *raft.Log, err error) error {
	if errors.Is(err, raft.ErrLogNotFound) {
		return err
	}
	if durable, _, _, _, ok := s.engine.Durable(); ok && index < durable {
		s.group.opts.Logger.Error("a log entry cannot be read; followers that need it will be sent a snapshot",
			"shard", s.group.opts.Group, "index", index, "error", err)
		return raft.ErrLogNotFound
	}
	if s.damagedPlaceholder(index, l, err) {
		return nil
	}
	if index <= s.engine.AppliedIndex() && !s.instance.fsm.awaitsRedelivery(index) {
		return err
	}
	s.group.opts.Fatal(fmt.Errorf("entry %d of the log, which has to be applied, cannot be read: %w", index, err))
	// Fatal may return in an embedded server, whose process must survive. A placeholder without a term can never be loaded.
	s.termUnknown.Store(true)
	*l = raft.Log{Index: index, Type: raft.LogCommand, Extensions: placeholderMark}
	return nil
}

// DeleteRange deletes entries for one of two purposes. Compaction after a checkpoint at A deletes a prefix up to at
// most A; the entry at A and all retained entries stay. A follower whose log conflicts with the leader's deletes a
// suffix, which lies above A because checkpointed entries are committed; deleting an applied entry is fatal. Any other
// range would leave a gap between store and log, and is rejected.
func (s *logStore) DeleteRange(from, to uint64) error {
	s.cache.invalidate()
	durable, _, _, _, ok := s.engine.Durable()
	switch {
	case ok && to <= durable:
		return s.group.cutLog(to+1, math.MaxInt64)
	case s.termUnknown.Load():
		return fmt.Errorf("delete entries %d to %d of the log: the replica has failed", from, to)
	case !ok || from > durable:
		if applied := s.engine.AppliedIndex(); from <= applied {
			err := fmt.Errorf("the leader lacks entries from %d on, and this replica has applied them up to %d: a majority of the "+
				"group has lost committed entries. This replica will restart from its checkpoint", from, applied)
			s.group.opts.Fatal(err)
			return err
		}
		if err := s.Log.DeleteRange(from, to); err != nil {
			return err
		}
		s.suffixDeleted = true
		s.verdicts.DeleteFrom(from)
		return nil
	default:
		return fmt.Errorf("delete entries %d to %d of the log: the range spans the checkpoint at %d", from, to, durable)
	}
}
