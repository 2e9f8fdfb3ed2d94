package work

import "time"

// Kind is a kind of work.
type Kind uint8

// The kinds of work. Nodes exchange their numbers in a KindSet, so new ones go at the end.
const (
	Checkpoint      Kind = iota
	MemoryUpkeep         // dropping clean entries, and compacting the front
	Compaction           // of a store's tables
	ValueGC              // garbage collection of value files
	Expiry               // searching for expired keys
	Eviction             // choosing stored keys to evict
	DatabaseCount        // measuring a database that has a limit
	FilterBuild          // of cold keys
	Loading              // of all keys, with "overflow no"
	HotKeys              // loading them after a restart
	Repair               // finding and patching damage
	ReplicaInstall       // receiving a replica's files
	IndexCompaction      // flushes and compactions of search indexes
	Archiving            // reading the log for backup-to
	Upload               // encoding and writing the objects of backup-to
	StandbyReplay        // reading the source's log
	ReplicaCopy          // sending a snapshot, and catching up after one
	Migration            // of slots, on the node that drives it
	MigrationImport      // the same on the target's leader
	Backup               // reading snapshots for backups and exports
	Scrub                // verifying files, and comparing replicas
	HollowSweep          // searching for large keys without nodes
	Warmup               // listing hot keys, and loading keys that no client has asked for
	IndexBuild           // scanning keys for a new search index
	RDBExport            // also the first copy for a Redis replica
	Scan                 // SCAN and KEYS on a worker
	LongRead             // other reads and scripts on a worker
	Kinds                // the number of kinds
)

// policy is how a kind of work is scheduled.
type policy struct {
	name     string
	priority priority
	// unblocksWrites makes the work Urgent while Node.WritesAwaitUpkeep.
	unblocksWrites bool
	// grace is how long a task runs before it is scheduled and counted.
	grace time.Duration
	// restFactor is the duty limit of the rounds that nothing waits for; see Kind.RestAfter.
	restFactor time.Duration
	// remoteFactor is how many times its own CPU time a step costs other replicas. The task is charged for both.
	remoteFactor time.Duration
	// diskByteCost is charged for each byte of work that occupies the disk rather than a CPU. The log's syncs queue behind such reads.
	diskByteCost time.Duration
}

var policies = [Kinds]policy{
	Checkpoint:      {name: "checkpoint", priority: upkeep, unblocksWrites: true},
	MemoryUpkeep:    {name: "memory-upkeep", priority: upkeep, unblocksWrites: true},
	Compaction:      {name: "compaction", priority: upkeep, unblocksWrites: true, restFactor: 4},
	ValueGC:         {name: "value-gc", priority: upkeep, unblocksWrites: true},
	Expiry:          {name: "expiry", priority: upkeep, unblocksWrites: true},
	Eviction:        {name: "eviction", priority: upkeep, unblocksWrites: true},
	DatabaseCount:   {name: "database-count", priority: upkeep, unblocksWrites: true, restFactor: 100},
	FilterBuild:     {name: "filter-build", priority: upkeep, unblocksWrites: true},
	Loading:         {name: "loading", priority: upkeep, unblocksWrites: true},
	HotKeys:         {name: "hot-keys", priority: upkeep},
	Repair:          {name: "repair", priority: upkeep, unblocksWrites: true},
	ReplicaInstall:  {name: "replica-install", priority: upkeep, unblocksWrites: true}, // the sender sets the pace
	IndexCompaction: {name: "index-compaction", priority: upkeep, unblocksWrites: true},
	Archiving:       {name: "archiving", priority: streaming},
	Upload:          {name: "upload", priority: streaming},
	StandbyReplay:   {name: "standby-replay", priority: streaming},
	ReplicaCopy:     {name: "replica-copy", priority: redundancy},
	Migration:       {name: "migration", priority: redundancy, remoteFactor: 4},
	MigrationImport: {name: "migration-import", priority: redundancy},
	Backup:          {name: "backup", priority: requested},
	Scrub:           {name: "scrub", priority: requested, restFactor: 200, diskByteCost: 4 * time.Nanosecond},
	HollowSweep:     {name: "hollow-sweep", priority: requested},
	Warmup:          {name: "warm-up", priority: warming},
	IndexBuild:      {name: "index-build", priority: indexing},
	RDBExport:       {name: "rdb-export", priority: reading},
	Scan:            {name: "scan", priority: reading},
	LongRead:        {name: "long-read", priority: reading, grace: time.Millisecond},
}

// priority ranks work, from the highest to the lowest. A priority gets what the higher ones leave of the share, or its floor.
type priority int

const (
	upkeep     priority = iota // clients will wait for it if it lags
	streaming                  // it must keep up with a log
	redundancy                 // it copies data between nodes
	requested                  // an operator may wait for it
	warming                    // it benefits clients later
	indexing                   // queries are incomplete until it ends
	reading                    // a client waits for it
	priorities
)

// cpuFloors are the fractions of the CPUs that each priority gets however slow the responses are. Delaying upkeep only delays
// writes later, but cpuBudget.charge lowers its floor on a loaded node. A copy costs its receiver more than its sender.
// The work of clients has high floors and the lowest ranks, so it neither starves nor displaces the node's own work.
var cpuFloors = [priorities]float64{upkeep: 0.4, streaming: 0.15, redundancy: 0.05, requested: 0.05, warming: 0.05, indexing: 0.3, reading: 0.5}

// String returns the name that users see.
func (k Kind) String() string { return policies[k].name }

// RestAfter returns how long to wait after a round of the given cost that nothing waits for, such as a routine compaction.
// It also applies without clients.
func (k Kind) RestAfter(cost time.Duration) time.Duration { return policies[k].restFactor * cost }

// KindSet has one bit for each Kind.
type KindSet uint64

// Names returns the names of the kinds in the set.
func (s KindSet) Names() (names []string) {
	for k := range Kinds {
		if s&(1<<k) != 0 {
			names = append(names, k.String())
		}
	}
	return names
}

// Urgency is how far a task lags behind the writes.
type Urgency int

// The levels of urgency.
const (
	Routine  Urgency = iota // the task stays within the share
	Urgent                  // writes wait for it, or soon would, so it only yields
	Critical                // writers would outrun it and stall, so it also yields less often
)

// If returns u if the condition holds, and otherwise Routine.
func (u Urgency) If(condition bool) Urgency {
	if condition {
		return u
	}
	return Routine
}
