package dispatch

import (
	"time"

	"github.com/larder-db/larder/server/internal/limits/spool"
	"github.com/larder-db/larder/server/resp"
)

// Call is a command, or a whole transaction, that is forwarded to the leader. Its owner describes it before Submit.
type Call struct {
	Owner   any
	Request []byte // the encoded commands
	Leading int    // the commands in Request before EXEC, whose replies are discarded; 0 unless it is a transaction
	Wait    *Wait  // set if it may wait for keys or for a cache value
	Effect  Effect
	Blocks  Blocking
	Input   uint64 // counts the arrivals of the client's input up to Submit; 0 if that is unknown

	Write         bool // it has side effects
	WritesKeys    bool // it is a transaction that is logged if it runs: it may write, or has watched keys
	Publishes     bool // it has a PUBLISH or SPUBLISH
	Watch         bool // it is WATCH
	Watched       bool // it is a transaction with watched keys
	HasLocalSteps bool // it is a transaction of which some steps run on the client's node
	Hidden        bool // it is an internal call, whose reply the client does not get
	Imports       bool // its client sees expired keys
	Sharded       bool // its shard was chosen among several
	CoversSlots   bool // it is a part for all slots of a shard, which the leader checks again after it has run

	// The stream maintains the remaining fields. A part of a call inherits RefusedSince, and MessageID if it publishes.

	Status       Status
	Finding      Finding
	MaybeApplied bool          // it is being repeated, although it may have had an effect; an error reply then means an unknown outcome
	moved        bool          // it was refused with Moved
	Reply        []byte        // set if Status is Decided; it is the witness's reply if Finding is Ran
	Spooled      *spool.Buffer // the start of a large reply of the witness, which precedes its other bytes; the owner releases it
	Seq          uint64        // its position in the ledger's stream, or 0
	MessageID    uint64        // of the first message that it publishes, or 0
	RefusedSince time.Time     // when one of several shards first refused it, or zero

	unblockReply []byte    // set if Unblock is cancelling it
	skip         int       // replies to discard before its own
	size         int       // its share of Stream.Bytes
	deadline     time.Time // for a link; zero if the call is not waiting yet
}

// Status is the state of a call.
type Status uint8

// From Decided on, the call's outcome is final, and it leaves the stream once the earlier calls have.
const (
	Unsent  Status = iota // not sent yet, or to be sent again
	Sent                  // awaits the leader's reply
	Refused               // the leader definitely did not run it

	Decided       // Call.Reply is its reply
	TimedOut      // a blocked call whose wait has ended without a result
	Indeterminate // a write that may have been applied
	Overtaken     // it had no effect, and would now run after a later call
	Aborted       // a transaction whose keys were watched through a link that is gone
	Leaderless    // it has found no link in time
	Unsettled     // shards have refused it for too long
)

// Finding is the log's evidence about a sent call.
type Finding uint8

const (
	Unknown    Finding = iota
	NoEffect           // the call has had no effect, and will have none
	Ran                // the call has run, and is Decided
	Repeatable         // the call has its effect once, however often and late it is sent
)

// Effect tells how a call can take effect, and therefore what its ledger knows about it.
type Effect uint8

const (
	Opaque  Effect = iota // a write may take effect without a tag, as FT.CREATE and MIGRATE do
	Logged                // it takes effect only through a tagged command, or by publishing messages with IDs
	Read                  // a witness can run it
	Message               // it only publishes messages, outside the log
)

// Blocking tells why the leader may withhold a call's reply.
type Blocking uint8

const (
	Never       Blocking = iota
	ForData              // as BLPOP does; Unblock can cancel it
	ForReplicas          // WAIT and WAITAOF
)

func (c *Call) decide(reply []byte) { c.Status, c.Reply = Decided, reply }

// decideAsRun gives the call a reply that a ledger has kept, or the rest of one.
func (c *Call) decideAsRun(kept resp.Reply) {
	c.decide(kept.Bytes)
	c.Spooled, c.Finding = kept.Spooled.Clone(), Ran
}

// mayBeLogged reports whether the call can keep earlier calls from being sent again. Some transactions without writes are logged too.
func (c *Call) mayBeLogged() bool { return c.Effect == Logged && (c.Write || c.isTransaction()) }

func (c *Call) isTransaction() bool { return c.Leading > 0 }

// isWitnessedRead reports whether a witness gives the leader's reply to the call if it runs the call itself.
func (c *Call) isWitnessedRead() bool { return c.Effect == Read && !c.Imports && !c.Watched }

// isTracedWrite reports whether the call has been sent, and its ledger will show whether it has had an effect.
func (c *Call) isTracedWrite() bool {
	return c.Status == Sent && c.Write && c.Effect == Logged && c.Seq != 0
}
