package raftfsm

import (
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
)

var errQueueFull = errors.New("the replica has too many queued messages")

const (
	// maxQueuedRPCs and maxQueuedRPCBytes limit the incoming messages that wait for Raft; a single message may exceed the
	// byte limit. The queue needs a limit because a peer whose request times out reconnects and sends another.
	maxQueuedRPCs     = 64
	maxQueuedRPCBytes = 64 << 20
	// maxOwnRPCs is the further room for the requests that a replica sends to itself.
	maxOwnRPCs = 16
)

// inbox is the channel from which Raft reads its messages. Adding one never blocks, so that a link's reader can do it.
type inbox struct {
	rpcs    chan raft.RPC
	backlog *backlog
	poll    *time.Timer // fires when the owner must call pollBacklog

	mu struct {
		lock.Mutex[inboxLock]
		sizes      []int  // of the latest messages, of which Raft may have taken the first
		bytes      int    // the sum of sizes
		lastCommit uint64 // of the last message from addCommit
		willPoll   bool
		closed     bool
	}
}

func newInbox(b *backlog) *inbox {
	x := &inbox{rpcs: make(chan raft.RPC, maxQueuedRPCs+maxOwnRPCs), backlog: b, poll: time.NewTimer(backlogPollInterval)}
	x.mu.willPoll = true
	return x
}

// add queues a message of another replica, which has been checked. After an error, the caller must respond.
func (x *inbox) add(rpc raft.RPC) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.addLocked(rpc)
}

func (x *inbox) addLocked(rpc raft.RPC) error {
	m, isAppend := rpc.Command.(*raft.AppendEntriesRequest)
	size := 0
	if isAppend {
		size = totalEntryBytes(m.Entries)
	}
	for len(x.mu.sizes) > len(x.rpcs) {
		x.mu.bytes -= x.mu.sizes[0]
		x.mu.sizes = slices.Delete(x.mu.sizes, 0, 1)
	}
	if len(x.mu.sizes) >= maxQueuedRPCs || x.mu.bytes > 0 && x.mu.bytes+size > maxQueuedRPCBytes {
		return errQueueFull
	}
	if isAppend {
		x.backlog.limitCommitIndex(m)
		x.schedulePollLocked()
	}
	return x.pushLocked(rpc, size)
}

// addOwn queues a request of this replica's own. After an error, the caller must respond.
func (x *inbox) addOwn(rpc raft.RPC) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.pushLocked(rpc, 0)
}

// addCommit queues a message that only carries a commit index, unless Raft is about to get that or the queue is full.
func (x *inbox) addCommit(m *raft.AppendEntriesRequest) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if commit := m.LeaderCommitIndex; commit != x.mu.lastCommit || len(x.rpcs) == 0 {
		if x.addLocked(withoutResponse(m)) == nil {
			x.mu.lastCommit = commit
		}
	}
}

func withoutResponse(m *raft.AppendEntriesRequest) raft.RPC {
	return raft.RPC{Command: m, RespChan: make(chan raft.RPCResponse, 1)}
}

func (x *inbox) pushLocked(rpc raft.RPC, size int) error {
	if x.mu.closed {
		return errStopped
	}
	select {
	case x.rpcs <- rpc:
		x.mu.bytes, x.mu.sizes = x.mu.bytes+size, append(x.mu.sizes, size)
		return nil
	default:
		return errQueueFull
	}
}

func (x *inbox) schedulePollLocked() {
	if !x.mu.willPoll && x.backlog.needsPoll() {
		x.mu.willPoll = true
		x.poll.Reset(backlogPollInterval)
	}
}

// pollBacklog queues the next step of the backlog if that is due. It does not without a leader, because Raft would take the
// step for a sign of life.
func (x *inbox) pollBacklog(hasLeader bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if hasLeader {
		if m := x.backlog.poll(len(x.rpcs)); m != nil {
			_ = x.pushLocked(withoutResponse(m), 0) // the queue was empty, so it fails only once the inbox is closed
		}
	}
	x.mu.willPoll = false
	x.schedulePollLocked()
}

// close responds to the queued messages, and refuses further ones.
func (x *inbox) close() {
	x.mu.Lock()
	defer x.mu.Unlock()
	for x.mu.closed = true; ; {
		select {
		case rpc := <-x.rpcs:
			refuse(rpc, errStopped)
		default:
			return
		}
	}
}
