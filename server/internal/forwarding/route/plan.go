package route

import (
	"slices"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

const (
	// NoSlot replaces the hash slot of a request that has no keys, keys in several slots, or a whole database.
	NoSlot = -1
	// CrossSlot is the error text for keys in several slots in cluster mode.
	CrossSlot = "CROSSSLOT Keys in request don't hash to the same slot"
)

// Table maps the slots of databases to shards.
type Table interface {
	// Sharded reports whether there are several shards.
	Sharded() bool
	// IsWhole reports whether one shard has all keys of a database. Otherwise the database is spread.
	IsWhole(db int) bool
	// ShardOf returns the shard of a slot, or 0 if it has none.
	ShardOf(db, slot int) uint32
	// Splits reports whether a spread database runs a class of requests in parts.
	Splits(db int, class command.Dependency) bool
	// IsMigrating reports whether slots of a spread database are on their way between shards.
	IsMigrating(db int) bool
}

// Apart is the table in which each slot has its own shard. Plan.Needs then shows whether a request depends on any placement.
var Apart Table = apart{}

type apart struct{}

func (apart) Sharded() bool                       { return true }
func (apart) IsWhole(int) bool                    { return false }
func (apart) ShardOf(_, slot int) uint32          { return uint32(slot + 1) }
func (apart) Splits(int, command.Dependency) bool { return false }
func (apart) IsMigrating(int) bool                { return false }

// Command describes a command or subcommand to the Router.
type Command struct {
	Name       string // as in the statistics: "set", "client|list"
	Descriptor *command.Command
	Scope      Scope

	Server    bool // it is not in the engine's table; the following apply only then
	Publishes bool
	// KeysOf and Channels return its keys and its shard channels. They may be nil.
	KeysOf, Channels func(args [][]byte) [][]byte

	namesDatabases bool
}

// Describe returns the description of a command, given its default scope.
func Describe(name string, desc *command.Command, scope Scope) Command {
	for other, names := range scopes {
		if slices.Contains(names, name) {
			scope = other
		}
	}
	return Command{Name: name, Descriptor: desc, Scope: scope, namesDatabases: desc.NamesDatabases() && desc.RestrictedInCluster()}
}

// Call is a command with its arguments, whose number is valid, and the selected database.
type Call struct {
	*Command
	Args [][]byte
	DB   int
}

// Divisible reports whether the command has the scope ByKeys, and each key has all its arguments.
func (c Call) Divisible() bool {
	return c.Scope == ByKeys && (len(c.Args)-1)%c.Descriptor.Keys[0].Step == 0
}

// Covers returns the databases that a command without keys concerns.
func (c Call) Covers() keyspace.DatabaseSet {
	if c.Scope < AllData || c.Scope == Used {
		return keyspace.DatabasesOf(c.DB)
	}
	return keyspace.AllDatabases()
}

// Footprint describes the data that a request uses. It omits the keys of whole databases.
type Footprint struct {
	Databases keyspace.DatabaseSet
	FirstSlot int // of its first key, or 0
	Writes    bool

	hasKeys, crossSlot, crossShard bool
}

// Plan specifies where a request runs under one table: unless it is split or refused, on the shard that has FirstSlot in DB.
type Plan struct {
	Footprint
	DB       int // one of Databases
	Slot     int // of all its keys, or NoSlot
	Lane     Lane
	Spread   bool // DB is spread
	Anywhere bool // it needs no shard
	Split    bool
	Keyless  bool // it is split into one part for each shard
	// FollowsAll is set if it must not overtake the calls of its lane on other slots, because its commit publishes messages.
	FollowsAll bool

	Refusal   string             // the error text if it cannot run, or ""
	Forbidden string             // the same, but only for the node that serves its slot
	Needs     command.Dependency // the reason why it is split or refused, or ""
	Culprit   *Command           // the command that names further databases, or uses keys that it does not name; may be nil
}

// Lane identifies the calls of a client that may be unfinished together. It is usually a database, whose calls can be moved to
// another shard as a whole.
type Lane int

// Alone is the lane of a call beside which no other may be unfinished.
const Alone Lane = -1

// shardLane returns the lane of all calls while the cluster has only the given shard.
func shardLane(shard uint32) Lane { return Alone - 1 - Lane(shard) }
