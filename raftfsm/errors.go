package raftfsm

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
)

// Errors passed to Proposal.Done. After ErrIndeterminate the batch may or may not be applied; after any other error it
// never is.
var (
	// ErrNotLeader means that this node does not lead the group. The caller should redirect or forward the request.
	ErrNotLeader = errors.New("not the leader of the shard")
	// ErrBusy means that the limit on batches in flight has been reached.
	ErrBusy = errors.New("too many batches in flight")
	// ErrClosed means that the group is closing or closed.
	ErrClosed = errors.New("the shard's group is closed")
	// ErrIndeterminate means that the batch may have been applied, or may be applied later.
	ErrIndeterminate = errors.New("outcome unknown")
)

// ErrBehind means that a checkpoint cannot be taken now: the replica has not yet applied a configuration change in its
// log, its store is being repaired, or its Raft instance is about to stop.
var ErrBehind = errors.New("the replica has to catch up first")

// ErrNoRoom means that the batch could not be stored because the disk is full. It is never applied.
var ErrNoRoom = errors.New("not enough disk space")

// ErrTooLarge means that the batch exceeds the maximum size of a log entry. It is never applied.
var ErrTooLarge = aof.ErrTooLarge

// MaxEntry is the size in bytes of the largest entry that the log accepts.
const MaxEntry = aof.MaxEntrySize

var errStalled = errors.New("the disk is unresponsive")

// proposalError maps the result of the Raft future of a proposal that the FSM did not complete to the error for
// Proposal.Done.
func proposalError(err error) error {
	switch {
	case err == nil:
		return fmt.Errorf("%w: Raft reports success but the entry was not applied here", ErrIndeterminate)
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress),
		errors.Is(err, raft.ErrEnqueueTimeout):
		return ErrNotLeader
	case errors.Is(err, aof.ErrNoRoom): // nothing was written, and a leader sends only entries that it has written
		return fmt.Errorf("%w: %w", ErrNoRoom, err)
	case errors.Is(err, ErrTooLarge): // likewise
		return err
	default: // leadership lost, shut down, a failed StoreLogs
		return fmt.Errorf("%w: %w", ErrIndeterminate, err)
	}
}
