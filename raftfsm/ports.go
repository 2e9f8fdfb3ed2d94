package raftfsm

import (
	"context"
	"io"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/snapshot"
)

// Engine is the shard's state machine. Calls of Apply and BeginCheckpoint never overlap; the other methods may be
// called at any time.
type Engine interface {
	// Apply executes the entry at index. If b, the proposer's batch, is not nil, the replies go to b.Replies. Apply
	// must reject an entry that is corrupt or from a newer release. After an error no further entry is applied.
	Apply(index, term uint64, entry []byte, b *engine.Batch) error
	// Prefetch starts loading the entry's declared keys into the front and returns immediately. It does not retain
	// entry.
	Prefetch(entry []byte)
	// WarmTogether loads the cold data of the first entries, and returns their number.
	WarmTogether(entries [][]byte) (warmed int)
	// AppliedIndex returns the index of the last applied entry, or of the checkpoint with which the engine was opened.
	AppliedIndex() uint64
	// Durable returns the Raft position and configuration of the last completed checkpoint. ok is false if there is
	// none.
	Durable() (index, term uint64, configuration []byte, configurationIndex uint64, ok bool)
	// BeginCheckpoint captures the current dirty entries for a checkpoint and starts a new dirty epoch. It takes
	// microseconds.
	BeginCheckpoint() (Checkpoint, error)
	// Clock returns the highest timestamp applied so far, in Unix milliseconds.
	Clock() int64
	// PinCheckpoint keeps the last completed checkpoint readable, so that it can be sent.
	PinCheckpoint() (PinnedCheckpoint, error)
	// Stage reads and verifies another replica's checkpoint, and stores it without installing it. On failure it leaves
	// nothing behind.
	Stage(from io.Reader) (StagedCheckpoint, error)
}

// PinnedCheckpoint is a completed checkpoint that stays readable until Close, even after later checkpoints.
type PinnedCheckpoint interface {
	Header() snapshot.Header
	// Write serializes the checkpoint in the format that Engine.Stage reads.
	Write(to io.Writer) (snapshot.Totals, error)
	// WriteCompact is like Write, but produces a smaller stream for backups. Engine.Stage reads both.
	WriteCompact(to io.Writer) (snapshot.Totals, error)
	// WriteWithoutKeys is like WriteCompact, but omits all keys.
	WriteWithoutKeys(to io.Writer) (snapshot.Totals, error)
	Close() error
}

// StagedCheckpoint is a checkpoint that was received from another replica and is not installed yet.
type StagedCheckpoint interface {
	Header() snapshot.Header
	// Install atomically and durably replaces the engine's state with the checkpoint. No Apply or checkpoint may be in
	// progress. It waits for long reads until ctx ends. If it fails and Engine.Durable is unchanged, so is the state.
	Install(ctx context.Context) error
	// Discard deletes the staged data. After Install it does nothing.
	Discard() error
}

// Checkpoint is a checkpoint in progress. It covers the entries of the front that were dirty when it began.
type Checkpoint interface {
	// Commit writes those entries, and makes them durable atomically with the index, term and configuration.
	Commit(index, term uint64, configuration []byte, configurationIndex uint64) error
	// Interrupt makes a running Commit fail soon, unless it is nearly done. It may be called at any time.
	Interrupt()
	// Cancel marks the entries dirty again. It is idempotent, and does nothing after a successful Commit.
	Cancel()
}

// Log is the shard's part of the node's log. It has no gaps, and copies the entries that it stores.
type Log interface {
	raft.LogStore
	// CutBelow removes entries below index; the entry at index stays.
	CutBelow(index uint64) error
	// Reset deletes all entries and leaves a placeholder entry with the given index and term. GetLog returns the
	// placeholder, and the next entry to be stored must be index+1.
	Reset(index, term uint64) error
	// Bytes returns the approximate size of the entries on disk.
	Bytes() int64
	// BytesBelow returns the approximate size of the entries below index.
	BytesBelow(index uint64) int64
	// Behind returns the lowest index such that the entries from there to index take at most about bytes. The result
	// never exceeds index.
	Behind(index uint64, bytes int64) uint64

	// WriteLogs is StoreLogs, except that it leaves the sync, if one is needed, to finishSync.
	WriteLogs(logs []*raft.Log) (finishSync func() error, err error)
	// GetHead reads an entry without the data of a command.
	GetHead(index uint64, l *raft.Log) error
	// GetSmallLog is GetLog, but skips the data of a command above maxSize.
	GetSmallLog(index uint64, maxSize int, l *raft.Log) (complete bool, err error)
	// Span returns the last index of the range after an index that stays within both limits. It reads no entries.
	Span(after uint64, entries int, bytes int64) uint64

	// These keep track of damaged entries; see aof.ShardLog.
	NotifyDamage(notify func())
	NextDamaged(index uint64) (first, last uint64, cause error)
	Term(index uint64) (uint64, error)
	Repair(copies []*raft.Log) (repaired int, err error)
}

// Transport carries the group's messages to other replicas. If it implements io.Closer, the group closes it, which must
// fail all RPCs in flight.
type Transport interface {
	raft.Transport
	raft.WithPreVote
}
