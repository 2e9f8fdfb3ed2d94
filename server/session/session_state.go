package session

import (
	"time"

	"github.com/larder-db/larder/raftfsm/reads"
	"github.com/larder-db/larder/server/internal/access/accounts"
	"github.com/larder-db/larder/server/internal/tracking"
	"github.com/larder-db/larder/server/session/internal/batchreads"
	"github.com/larder-db/larder/server/session/internal/outbox"
	"github.com/larder-db/larder/server/session/internal/push"
	"github.com/larder-db/larder/server/session/internal/replies"
	"github.com/larder-db/larder/server/session/internal/tickets"
	"github.com/larder-db/larder/server/session/internal/viewread"
)

// identityState is a session's authentication state.
type identityState struct {
	identity      accounts.Identity
	changingUsers bool // the session waits for its own change to the ACL users
}

// inputState is the state of a session's input.
type inputState struct {
	commandQueue
	arrivedAt      time.Duration // group uptime by which the latest input had arrived, or reads.JustArrived
	inputs         uint64        // counts the arrivals of input
	confirmedShard *loopShard    // this node has led it since all input arrived; nil outside resumeCommands
	confirmedBy    reads.Verdict // the verdict for confirmedShard
	req            request       // the current request
	resuming       bool          // resumeCommands is running
	readPaused     bool          // the session has paused reading
	inputEnded     bool          // the peer has half-closed and all its input was read, or the input was malformed
	hungUp         bool          // the peer has half-closed; input may remain
	closed         bool
}

// callState tracks a session's unfinished calls and the replies that wait for them.
type callState struct {
	replies         replies.Output
	tickets         *tickets.Queue // nil until the first pop of a direct client needs a ticket
	confirmer       *popConfirmer  // nil until a write follows a pop with a ticket
	outbox          outbox.Outbox[*heldPublish]
	advancingOutbox bool // advanceOutbox is running
	streak          outbox.Streak
	remoteCalls     int          // forwarded calls whose replies have not arrived
	holdUntil       uint64       // further commands wait until replies.Order.Finished has reached this value
	refusedCalls    refusedQueue // unfinished calls to retry, in order
	batchReads      batchreads.Budget
	viewReads       viewread.Queue
	commandCount    uint64 // number of commands run, queued or rejected
}

// blockState is a session's current wait.
type blockState struct {
	waits    waitState
	keyWaits keyWaits
	leases   leaseHolder
}

// transactionState is a session's state for MULTI, WATCH and EXEC.
type transactionState struct {
	multi       *transaction // the open transaction, or nil
	watches     watchSet
	runningExec *execution // an EXEC whose reply is being assembled, or nil
}

// messageState is a session's state for pub/sub, MONITOR and client-side caching.
type messageState struct {
	listener    push.Listener
	publishedID uint64 // the ID for the message of the running server command, or 0
	tracking    tracking.Client
}
