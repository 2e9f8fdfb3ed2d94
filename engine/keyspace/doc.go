// Package keyspace holds the state of one shard: the store as of log index A, and the front with the changes since.
//
//	state = store@A ⊕ front
//
// The package deals with keys, databases and time, and is independent of commands, the log format and Raft. One lock
// guards the whole state. Apply holds it exclusively for each log entry, and readers share it. Background work
// (checkpoints, fills, eviction, freeing) takes it for bounded steps only. A long entry admits fills, and reads of the
// keys that it has not changed.
//
// # Terms
//
// A key is resident if the front has an entry for it, cold if only the store may have it, and due if it has expired but
// has not been deleted yet. A fill loads cold keys into the front. A large collection consists of a root in its key's
// entry and of nodes, which are entries of a separate namespace. A position (namespace, slot, hash) orders keys and
// nodes. A recency word packs an entry's last access time and access counter. A note is metadata that is stored next to
// a key.
//
// # Files
//
//	tx.go          transactions: a command's view of the state
//	write.go       the one path of all changes, and their notifications
//	tx_source.go   where a transaction gets its data, and what happens to its misses
//	tx_view.go     the copies of a transaction that holds no lock
//	locks.go       the lock
//	admit.go       reads and fills during a long log entry
//	collection.go  access to collections and their nodes
//	detach.go      reads on workers, over snapshots
//	fill*.go       loading cold keys into the front, in batches
//	stubs.go       type, TTL and size of cold keys, without their values
//	deferred*.go   overwrites that look up the old record later
//	pieces.go      the holes of sparse strings
//	ttl.go         changes of TTLs that leave the value alone
//	split.go       storing values in pieces after a partial write
//	probe.go       trial runs that find the cold nodes of a write
//	sole_leaves.go fetching the nodes of barely large collections without a trial
//	checkpoint.go  writing the front's changes to the store
//	state.go       the format of the state that a checkpoint stores beside the keys
//	scan.go        iterating over keys in position order
//	upkeep.go      dropping clean entries, compaction, freeing
//	evict_clean.go choosing clean entries to drop, under the shared lock
//	expiry*.go     finding expired keys
//	filter.go      building the filters that answer for absent keys
//	fields.go      expiry of hash fields and set members
//	notes.go       notes: cache, lock and eviction metadata of keys
//	unconfirmed.go popped elements whose delivery has not been confirmed
//	progress.go    progress of an import from a running server
//	recency.go     access tracking for LRU and LFU
//	memory.go      memory accounting; loading all data
//	bounds.go      memory limits within one log entry
//	placement.go   large collections whose nodes are outside their key's slot
//	hot.go         lists of the hottest entries, for warm-up after a restart
//	evict*.go      choosing keys to evict
//	slots.go       slot ownership and the steps of a migration
//	export.go      copying slots to another shard
//	import.go      receiving slots from another shard
//	hollow.go      large keys that migrations of earlier releases have left without nodes
//	catalog.go     the slot tables, libraries, scripts, indexes, feeds and settings, as one value
//	libraries.go   function libraries
//	scripts*.go    scripts that the log refers to by hash
//	indexes.go     definitions of search indexes, and notifications for their contents
//	feeds*.go      change feeds
//	database_*.go  sizes, limits and eviction policies of databases
//	read_key.go    reads of single keys for search indexes
//	observe.go     change notifications for WATCH and other observers
//	hub.go         subscriptions and keyspace events
//	events_held.go the events of a script that may yet be undone
//
// # Notifications
//
// Apply notifies any number of subscribers of changes while it runs. There are two kinds:
//
//   - An Observer, registered with Observe, is notified of every change that WATCH counts, regardless of the command.
//   - A Listener, registered with Listen, receives the keyspace events of the given classes, with Redis's names and in
//     Redis's order.
//
// Both methods return a function that unsubscribes. A subscriber is called under the exclusive lock, so it must not
// change the state, block, or retain a key without copying it. It should collect messages and send them after Apply has
// returned. Every replica notifies its subscribers, and so does a node that replays its log after a restart. A
// subscriber that acts on behalf of the shard must therefore check Group.CanRead when it is notified, not when it
// sends. No result of Apply depends on subscribers.
//
// Each log entry loads the subscribers with one atomic operation. Without subscribers, a change costs one comparison;
// without listeners, no events are computed. The documentation of package command explains how a command's event is
// determined.
//
// The lock order is Keyspace.mu, then a subscriber's own lock, which must be a leaf. Observe, Listen and the functions
// that they return take no lock, and may be called under either.
package keyspace
