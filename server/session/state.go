package session

import (
	"time"

	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/pubsub"
)

// identityState says whose rights a session has.
type identityState struct {
	authenticated bool
	loggedOut     bool // RESET has ended a login, whose replies may still be unread
	account       *Account
	login         *Login // of several sessions; nil: none
	changesUsers  bool   // it has changed users, and waits for the answer
}

// inputState is what has arrived from a session's client.
type inputState struct {
	arrived time.Duration // when the newest bytes had arrived, by the groups' uptime; fresh: the clock was not read since
	waiting [][][]byte    // commands that were taken from the parser and have to wait
	inNext  bool          // resumeCommands runs
	paused  bool          // reading is paused by the session
	ended   bool          // the peer will send no more, and all that it sent has been read
	hungUp  bool          // the peer will send no more
	closed  bool
}

// callState has the commands of a session that are not answered yet, and replies that wait for those of earlier commands.
type callState struct {
	issued, finished uint64 // calls put into batches, and calls answered
	held             []held
	early            earlyReplies
	heldBytes        int
	refused          []*refusedCall // unfinished calls that are to be run once more, in their order
	riding           int            // bytes of the values that reads after its unfinished calls are about
	commands         uint64         // that were run, queued or refused
}

// blockState is what a session waits for.
type blockState struct {
	waits       waitState
	keys        *keyWait      // the keys that it waits for; nil: none
	build       *buildWait    // the value that it waits for; nil: none
	spare       *keyWait      // for the next time; nil: there is none
	slotUntil   time.Time     // until when the next command may wait for slots, in all
	settled     bool          // what its next read waited for is deleted
	leasing     []*node.Shard // where it may have the right to build values
	dueFetches  int           // how often the key of its next read was due
	coldRounds  int           // how often its next command has waited for a fetch
	coldFetches int           // how often its next CACHE.FETCH or CACHE.LOCK has met a cold key
}

// transactionState is a session's MULTI, WATCH and EXEC.
type transactionState struct {
	multi       *transaction  // since MULTI; nil: there is none
	watcher     *node.Watcher // since WATCH
	watchLost   bool          // the keys that it watched at the leader count as touched
	runningExec *execution    // an EXEC some of whose commands are still to be run
}

// messageState has what a session is sent beside replies.
type messageState struct {
	subscribed        pubsub.Subscriptions
	confirming        bool     // a subscription's reply is being put together
	late              [][]byte // sent after the reply that is being put together
	lateBytes         int
	tracks            *tracks      // since CLIENT TRACKING; nil: it does not track
	scriptReads       *scriptReads // of the command being dispatched; nil: its scripts are not tracked
	receivesForOthers bool         // it receives the invalidations of other clients
}

// outputState is about the replies that a client has not read.
type outputState struct {
	lastReply time.Time // of a call that took its time
	softSince time.Time // since when more is unread than the soft limit allows; zero: it is not
	unread    unreadState
}

// monitorState is about MONITOR.
type monitorState struct {
	isMonitor bool
	rejected  bool       // the last command was not run
	begins    *execution // that of the last command
	shown     [][]byte   // a command that runs again, and was already shown to the monitors
}
