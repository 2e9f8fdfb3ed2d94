package readplan

// An Offer is a request that has arrived at a follower. It is all that determines whether the follower tries to answer the request
// as a linearizable read, with the role Follower, or leaves it to the leader.
type Offer struct {
	Client   Client
	Facts    Facts
	Commands Commands // of the request, or of its transaction; only Checks reads it
}

// Client is the way in which a client reaches other nodes.
type Client uint8

const (
	LeaderOnly      Client = iota // it may not read on followers
	Forwarded                     // this node forwards its commands
	ClusterReadOnly               // it has sent READONLY in cluster mode, and is redirected otherwise
)

// Facts describes a request, its connection and the follower.
type Facts uint16

const (
	MayWrite      Facts = 1 << iota // the request has a write, which may turn out to change nothing
	Queued                          // it is a command between MULTI and EXEC
	Watching                        // the connection watches keys, which only the leader can check
	SlowDisk                        // the follower may need its unhealthy disk, and Apply holds the shard's lock while it loads a key
	HasCalls                        // the connection has unfinished calls
	HasRecentCall                   // one of them is a write, runs on this node, or came with the request
)

// Commands is a set of kinds of commands.
type Commands uint8

const (
	// NeedsLeader is a command of the server, a read of state that only the leader has, or a write that may block.
	NeedsLeader Commands = 1 << iota
	// NewScript is a script that has not run at the leader yet. It must, because the clients of other nodes rely on the leader's cache.
	// In cluster mode, each node has its own scripts, and none is new.
	NewScript
	// LongTransaction is a transaction with a long read, or with steps that the server takes.
	LongTransaction
	// BlockingTransaction is a transaction with a blocking command.
	BlockingTransaction
)

// Checks is the set of conditions under which a follower takes an offer. They are costly, so the caller checks them in this order,
// and stops at the first that fails.
type Checks uint8

const (
	Refuse       Checks = 1 << iota // never holds
	Unchanged                       // the write is expected to change nothing
	NoLaterWrite                    // the request would not share the entry of a later write
	Admitted                        // Raft would admit the read
)

// IsEligible reports whether the follower may take the offer with some Commands. Otherwise the caller need not classify them.
func (o *Offer) IsEligible() bool {
	switch {
	case o.Client == LeaderOnly, o.has(Watching):
		return false
	case o.Client == ClusterReadOnly:
		return !o.has(MayWrite)
	}
	return !o.has(SlowDisk) && !(o.has(MayWrite) && o.has(Queued))
}

// Checks returns the conditions under which the follower takes the offer.
func (o *Offer) Checks() Checks {
	switch {
	case !o.IsEligible(), o.Commands&(NeedsLeader|NewScript|LongTransaction) != 0:
		return Refuse
	case o.has(MayWrite):
		return Unchanged | NoLaterWrite
	case o.Commands&BlockingTransaction != 0:
		return Refuse
	case o.Client == ClusterReadOnly:
		return 0
	case !o.has(HasCalls):
		return NoLaterWrite
	case o.has(HasRecentCall): // the read would wait for the calls, so following them to the leader is faster
		return Refuse
	}
	return Admitted // a busy connection must return to this node at some point, so new input waits for forwarded reads
}

func (o *Offer) has(f Facts) bool { return o.Facts&f != 0 }
