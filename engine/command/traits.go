package command

// Traits are the properties of a command that select how Larder treats it. Unlike Flags, they have no counterpart in
// Redis, and a transaction does not have the union of those of its commands. Code outside a handler tests a trait or
// another descriptor field instead of the command's name, which a subcommand may share.
type Traits uint32

// Command traits.
const (
	// Deferrable marks a write that a restart may replay out of order with those of other slots. It must use no random
	// numbers and allocate no collection number. Only calls with one key are deferred.
	Deferrable Traits = 1 << iota
	// DeferrableIfSmall is Deferrable for a write that has one key, and allocates a number only for a large collection.
	DeferrableIfSmall

	Renames             // moves a value to another key or database
	CrossesDatabases    // may write a key in another database than the selected one
	SelectsDatabase     // selects the database in args[1] for the client's later commands
	FreesSpace          // removes data and needs next to no space, so it is allowed on a full disk
	Drains              // has DenyOOM, but a worker needs it to empty a queue; see MayDrain
	AllowedDuringImport // a write that any client may run during an import from a running server
	AlwaysTouches       // updates the access times of its keys even after CLIENT NO-TOUCH
	InspectsKey         // reports on a key without using it, so the key does not become hot
	WaitsForReplicas    // may delay its reply like a Blocking command
	RunsQuery           // evaluates a search query, so it queues for a search worker
	KeyPlaceholder      // its first key argument is empty, and not a key, if further keys follow
	GivesUpIfLong       // has LongRead, but may be tried on an event loop, where it gives up unless its input is small

	takesSource      // args[1] is the source of a script
	takesSHA         // args[1] is the hash of a script
	takesFunction    // args[1] is the name of a function
	isLoggedForm     // the LARDER.<name> form of a client command; see loggedForm
	hasTicket        // a logged form whose last argument is a keyspace.Ticket
	dependsOnNode    // its reply differs between replicas, so scripts cannot call it
	usesAllDatabases // needs permission for every database
	ignoresSelection // names its databases in another way, whichever is selected
	readsPatterns    // reads the keys that its BY and GET patterns yield
	readsStreams     // has the options of XREAD, or of XREADGROUP if it is a write
	onlyAdds         // never removes elements that a blocked client waits for
	producesStream   // writes a stream as its producer, which the stream of a feed does not allow
	coversKeyspace   // reads or deletes all keys of a database, so in cluster mode it must cover all shards of the node
	ignoresStreams   // never reads the entries of a stream, although its group may; see feedTraits
	setsTTL          // changes at most the TTL of its key, or deletes it
	copiesElements   // keeps no element, piece or key of an iteration beyond the next; see keyspace.Tx.ReuseBuffers
)

// Has reports whether the command has any of the traits.
func (c *Command) Has(t Traits) bool { return c.Traits&t != 0 }

// RunsOnFollower reports whether a follower gives the leader's reply to a read with these arguments, and whether the leader
// need not see it at once. That excludes reads of unnamed keys, which skip expired ones by the local clock, reads of
// access times, and reads that may wait for a write.
func (c *Command) RunsOnFollower(args [][]byte) bool {
	return c.IsRead() && (c.Flags&Blocking == 0 || c.Builds) && !c.Has(dependsOnNode|AlwaysTouches) && c.NamesAll(args)
}

// always is the predicate of a property that does not depend on the arguments.
func always([][]byte) bool { return true }
