package session

import (
	"time"

	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/pubsub"
)

// identityState is a session's authentication state.
type identityState struct {
	authenticated bool
	loggedOut     bool // RESET ended a login, whose replies may still be unread
	account       *Account
	login         *Login    // shared with other sessions, or nil
	changingUsers bool      // the session waits for its own change to the ACL users
	loginDeadline time.Time // when a login by token ends, or once it has, when the session is closed; otherwise zero
	loginExpired  bool      // the session starts no more commands
	quotaState
}

// inputState is the state of a session's input.
type inputState struct {
	arrivedAt       time.Duration // group uptime by which the latest input had arrived, or justArrived
	pendingCommands [][][]byte    // parsed commands that have not run yet
	resuming        bool          // resumeCommands is running
	readPaused      bool          // the session has paused reading
	inputEnded      bool          // the peer has half-closed and all its input was read, or the input was malformed
	hungUp          bool          // the peer has half-closed; input may remain
	closed          bool
}

// callState tracks a session's unfinished calls and the replies that wait for them.
type callState struct {
	issued, finished uint64 // number of calls issued, and of calls answered
	holdUntil        uint64 // further commands wait until finished has reached this value
	held             []heldReply
	early            earlyReplies
	heldBytes        int
	refusedCalls     []*refusedCall // unfinished calls to retry, in order
	batchedReadBytes int            // size of the values read by reads in unfinished batches
	commandCount     uint64         // number of commands run, queued or rejected
}

// blockState is a session's current wait, and the retry state of its next command.
type blockState struct {
	waits         waitState
	keyWait       *keyWait      // the wait for keys, or nil
	buildWait     *buildWait    // the wait for a cache value, or nil
	spareKeyWait  *keyWait      // kept for reuse, or nil
	slotDeadline  time.Time     // deadline for all slot waits of the next command together
	expiryApplied bool          // the next read has already waited for the deletion of expired keys
	leaseShards   []*node.Shard // shards in which the session may hold cache leases
	expiryRounds  int           // how often the next CACHE.FETCH has found its key expired
	coldRounds    int           // how often the next command has waited for cold keys
	awaitedEntry  bool          // the next command has waited for a long log entry
	writeChecked  bool          // checkWrite has read the records of the next command
	coldFetches   int           // how often the next CACHE.FETCH or CACHE.LOCK has found its key cold
}

// transactionState is a session's state for MULTI, WATCH and EXEC.
type transactionState struct {
	multi       *transaction  // the open transaction, or nil
	watcher     *node.Watcher // the watched keys, or nil
	watchLost   bool          // watches were lost with a leader or link, so the next EXEC aborts
	runningExec *execution    // an EXEC whose reply is being assembled, or nil
}

// messageState is a session's state for pub/sub and client-side caching.
type messageState struct {
	subscribed        pubsub.Subscriptions
	confirming        bool     // see Client.Confirming
	delayed           [][]byte // push messages to send after the reply that is being assembled
	delayedBytes      int
	tracking          *trackingState // CLIENT TRACKING state; nil if tracking is off
	scriptReads       *scriptReads   // tracks the keys that the current command's scripts read, or nil
	receivesForOthers bool           // the session receives the invalidations of other clients
}

// outputState tracks a session's unread replies.
type outputState struct {
	lastReply          time.Time // time of the last reply that was not immediate
	overSoftLimitSince time.Time // since when the output has exceeded the soft limit, or zero
	unread             unreadState
}

// monitorState is a session's state for MONITOR, as a monitor and as a monitored client.
type monitorState struct {
	isMonitor   bool
	rejected    bool       // the last command was not run
	startedExec *execution // the transaction that the last command started, or nil
	shownArgs   [][]byte   // a requeued command that the monitors have already seen
}
