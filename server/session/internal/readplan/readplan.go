// Package readplan decides the path of every read. It does no I/O and takes no lock.
//
// The caller describes a read, and carries out the Action that Next returns. If that does not end the read, it either stores the
// Outcome in Read.Last, or waits and calls Read.Restart. Then it calls Next again. Facts that need the shard's lock are outcomes, so
// a read of resident keys costs one call.
//
// # The first action
//
// A read starts with Loop, or with View if it is Long, except in these cases:
//
//	form                    alone   BeforeWrite   BehindCalls
//	Command, CacheFetch             Batch         Batch
//	Script                                        Batch
//	Transaction             Fetch   Fetch         Batch
//	TriedScript, TriedWrite         Log           Log
//
// The table is for the Leader. The other roles cannot use batches, so BehindCalls they take AwaitCalls. A Long script does too.
// A Transaction takes Log if it is Watched or Long, and in place of a batch if it Publishes.
//
// # Further actions
//
//	outcome    Command            CacheFetch          Script              Transaction         TriedScript        TriedWrite
//	Cold       Fetch, View        Load, View          Fetch, View         Fetch, View         Fetch, View        Log
//	Due        Expire, View       Expire              ForceBatch          View                Log                Log
//	Conflict   AwaitEntry, View   AwaitEntry, Queue   AwaitEntry, Queue   View                AwaitEntry, View   Log
//	Changes    Log                Log                 Log                 Log                 Log                Log
//
// "A, B" means A up to its limit in Tries, and then B. The Leader runs a Transaction with ForceBatch instead of View.
//
//   - Unfetchable leads to View, DiskTimeout to Fail, and Abandoned to the first action again.
//   - Missing and Aging lead to Lease. A Stale replica takes ToLeader and Reply respectively.
//   - OverLimit leads to AwaitCalls for a read that is BehindCalls, and any other read continues as if it were alone. After
//     ColdOverLimit, a read that is BehindCalls takes Fetch first.
//
// # Other roles
//
// A request that arrives at a follower is an Offer, whose Checks decide whether it gets the role Follower or goes to the leader.
//
// Standby and Stale replicas treat expired keys as absent, so their reads are never Due.
//
// A Follower takes ToLeader after Due or Abandoned, in place of Log and Lease, and after any outcome of a tried form. It
// uses View only for a Command, and for a Script that may need cold keys. A Witness, and a read InReadBatch, get one Loop, and then
// ToLeader and Log respectively. A Deposed replica takes ToLeader once the earlier calls have ended.
//
// # Invariants
//
//   - Next accepts every Read, so the role and the order may change whenever a read waits.
//   - Every read ends after a bounded number of actions. Only the session's rules for all commands, which may hold an action back,
//     and a reset of the replica
//     repeat one without a count in Tries.
//   - Only the Leader takes Batch, ForceBatch and Expire. A Follower never treats an expired key as absent.
//
// # Changing a rule
//
// next.go has one function for the first action and one for each outcome. A rule about an action, whatever has led to it, belongs
// in view or log there.
package readplan

// Read is all that determines the next action of a read. The zero value is a GET on a leader.
type Read struct {
	Form   Form
	Role   Role
	Order  Order
	Traits Traits
	Last   Outcome // of the previous action; None after Restart
	Tries  Tries
}

// Form is the kind of request.
type Form uint8

const (
	Command     Form = iota // a read command
	CacheFetch              // CACHE.FETCH, which may grant a lease
	Script                  // a script or function that is declared read-only
	Transaction             // a transaction without writes
	TriedScript             // another script or function, if it is expected to change nothing
	TriedWrite              // a write command, or a transaction with one, if it is expected to change nothing
)

// IsTried reports whether the form is a write that runs as a read until its first change.
func (f Form) IsTried() bool { return f == TriedScript || f == TriedWrite }

// Role is the part that the local replica plays for the read. Routing chooses the replica.
type Role uint8

const (
	Leader   Role = iota
	Standby       // it leads a shard of a standby cluster, whose log has only the source's entries
	Follower      // it answers linearizably, with a read index or a lease
	Stale         // it does not lead, and the client accepts stale data
	Witness       // it has just applied a forwarded write, and the leader runs the read too
	Deposed       // it has lost the leadership since the read was routed
)

// Order is the position of the read among the other commands of its connection.
type Order uint8

const (
	Alone       Order = iota
	BehindCalls       // it must follow calls that are unfinished
	BeforeWrite       // it would wait for a proof, and the commit of a later write in its pipeline can replace that
	InReadBatch       // it is in a batch without writes, which needs no log entry if the loop answers all of it
)

// Traits is a set of further facts about a read.
type Traits uint8

const (
	Long        Traits = 1 << iota // it is too long for a loop: by its command's flag, or because it has yielded in a batch
	BehindViews                    // workers are answering earlier reads of its connection
	Watched                        // the transaction has watched keys
	Publishes                      // the transaction has messages that must be logged
	AllWarm                        // the script's shard has no cold keys
)

// Outcome is the reason why an action has not ended a read.
type Outcome uint8

const (
	None          Outcome = iota
	Cold                  // it needs data that is not in memory, or more effort than a loop allows
	Unfetchable           // Fetch has found no cold keys, or too many
	DiskTimeout           // Fetch has found cold keys, and the client has exceeded cold-read-timeout
	Due                   // it has met an expired key that the log has not deleted
	Conflict              // it may depend on a long log entry that has not ended
	Changes               // it would change data, or only the log can give its reply
	Missing               // CACHE.FETCH has found no value
	Aging                 // CACHE.FETCH has found a value that is due for a refresh
	OverLimit             // Batch has reached a limit on reads
	ColdOverLimit         // the same, for a read with cold keys
	Abandoned             // View has given up, for example because the replica was reset
)

// Action is a step of a read. Loop, Queue and View answer from the local data, so the caller first proves that it may.
type Action uint8

const (
	Loop       Action = iota // run it on the event loop, under the shard's read lock
	Queue                    // the same, but ahead of the next log entry if it must wait for a long one; the outcome is never Conflict
	View                     // run it on a worker, over a view
	Batch                    // add it to the open batch, if the limits on reads allow that; it is not logged
	ForceBatch               // the same, regardless of the limits
	Expire                   // add the deletion of its expired keys to the open batch, and the read if it fits; otherwise Restart
	Fetch                    // wait for its cold keys together with those of other reads, and Restart
	Load                     // wait for a worker that loads its key, even during the replay at startup, and Restart
	AwaitEntry               // wait for the end of the long log entry, and Restart
	AwaitCalls               // wait for a call of its connection to finish, and Restart
	Lease                    // ask for the lease on the value that CACHE.FETCH needs, and reply or wait for another client's value
	Reply                    // send the reply of CACHE.FETCH without a lease
	Log                      // propose it as a write
	ToLeader                 // route it to the leader
	Fail                     // refuse it, because the disk is overloaded
)

// Tries counts the actions after which a read has restarted.
type Tries struct {
	Fetches      uint8 // at most MaxFetches
	Expiries     uint8 // at most MaxExpiries
	Loaded       bool
	AwaitedEntry bool
	AwaitedCalls bool
}

const (
	// MaxFetches allows one fetch for a key, and one for each level of a collection's tree.
	MaxFetches = 5
	// MaxExpiries limits how often CACHE.FETCH proposes the deletion of its key, for which the log may have no room.
	MaxExpiries = 2
)

// Restart records that the read starts again after the given action.
func (r *Read) Restart(after Action) {
	r.Last = None
	switch t := &r.Tries; after {
	case Fetch:
		t.Fetches++
	case Expire:
		t.Expiries++
		t.AwaitedCalls = true // the deletion is a call
	case Load:
		t.Loaded = true
	case AwaitEntry:
		t.AwaitedEntry = true
	case AwaitCalls:
		t.AwaitedCalls = true
	}
}

// UsesLogClock reports whether View judges deadlines by the time of the latest log entry instead of the local clock. That follows
// Expire, so that a read does not wait again if the fields of a hash keep expiring.
func (r *Read) UsesLogClock() bool {
	return r.Tries.Expiries > 0 && r.Form == Command && r.Role == Leader
}

// SkipsExpired reports whether Loop, Queue and View treat expired keys as absent instead of ending with Due.
func (r *Read) SkipsExpired() bool {
	if r.Role == Leader {
		return r.UsesLogClock() || r.Tries.Expiries >= MaxExpiries
	}
	return r.Role == Standby || r.Role == Stale
}
