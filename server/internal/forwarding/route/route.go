// Package route decides where commands run. It does no I/O, and this file has all its rules. To place a command:
//
//  1. Find its Scope in the table scopes. A command that is not listed has the scope OneSlot if it is a data command, and
//     otherwise Node. Data commands are those of the engine: the commands on keys (GET, BLPOP, XREAD, CACHE.FETCH, OBJECT,
//     MEMORY USAGE) and databases (SCAN, FLUSHALL), EVAL, FCALL, and FUNCTION except KILL, STATS and HELP. Others are server commands.
//  2. The Scope names its shards or nodes. Router applies it to a Table, and the Plan is one shard, a split or a refusal.
//     Commands after MULTI are queued on the client's node, and Router.Transaction plans their EXEC.
//  3. A command on a shard runs on that shard's leader, except for the reads that State.Replica describes. Decide chooses
//     the way there: the client's node forwards the command, or in cluster mode replies with MOVED.
//
// Without cluster mode, a database is whole on one shard, or spread over several by the hash slots of its keys. Its first shard
// is the one with slot 0. The master, which Sentinel clients connect to, is the leader of the first shard of database 0.
//
// The --check of a move or a spread asks the same Router, with a table in which each slot has its own shard.
package route

import (
	"slices"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// Scope specifies the nodes or shards that a command concerns.
type Scope uint8

// Package gather runs the commands with ByKeys or a later scope in parts, and merges their replies.
const (
	// Node is the client's node: PING, CONFIG, DB.CONFIG, ACL, CLUSTER, SLOWLOG, CLIENT KILL, SUBSCRIBE and the like. Subscribers get
	// the messages that are published on any node. With several shards and without cluster mode, MONITOR also shows the clients
	// of other nodes, and INFO keyspace counts the keys of all shards.
	Node Scope = iota
	// ChannelNode is Node, also in cluster mode, where Redis requires a node of the channels' slot.
	ChannelNode
	// OneSlot is the shard of its keys, or without any the first shard of the selected database. In cluster mode and in a spread
	// database, keys in several slots are refused. In cluster mode without keys: any shard that the client's node leads, or a refusal.
	OneSlot
	// FirstShard is the first shard of the selected database. In cluster mode: the client's node.
	FirstShard
	// ChannelShard is FirstShard. In cluster mode: the shard of its channel's slot.
	ChannelShard
	// Coordinator is FirstShard, whose leader then asks the leaders of further shards. In cluster mode, the client's node does so.
	Coordinator
	// Indexes is Coordinator for database 0, whichever is selected. The master coordinates, or in cluster mode the client's node.
	Indexes
	// ByKeys is each shard that has some of its keys. In cluster mode: OneSlot.
	ByKeys
	// Database is all shards of the selected database. In cluster mode: those that the client's node leads. A node that leads
	// none refuses it, except that it answers the reads of a READONLY client from the shards of the node that it follows.
	Database
	// Cursor is the one shard of Database that has the slot at its cursor.
	Cursor
	// AllData is all shards that have slots of any database. In cluster mode: as Database.
	AllData
	// Shards is all shards, even those without slots. In cluster mode: as Database for data commands, and otherwise Node.
	Shards
	// Used is the shards of the selected database, and of the databases that the client has written to. In cluster mode: Node.
	Used
	// Nodes is all nodes that are not down, if there are several shards and the client's node is the master. CLIENT UNPAUSE also
	// reaches them from a former master that has paused them. Otherwise, and in cluster mode: Node.
	Nodes
)

// scopes has all commands that do not have their default scope. "client|list" is CLIENT LIST.
var scopes = map[Scope][]string{
	ChannelNode: {"ssubscribe", "sunsubscribe"},
	OneSlot:     {"watch", "migrate"},
	FirstShard: {"publish", "pubsub|channels", "pubsub|numpat", "pubsub|numsub", "pubsub|shardchannels", "pubsub|shardnumsub",
		"function|stats"},
	ChannelShard: {"spublish"},
	Coordinator: {
		"db.prefixes", "feed.info", "feed.list", // read all shards of the database
		"feed.create", "feed.alter", "feed.drop", // change all shards of the cluster
		"cache.purge", // covers the shard that Cursor would
		"cache.list",  // covers the shards that AllData would
	},
	Indexes: {
		"ft.search", "ft.aggregate", "ft.hybrid", "ft.tagvals", "ft.info", "ft._list", "ft.explain", "ft.explaincli", // read all shards of database 0
		"ft.create", "ft.alter", "ft.drop", "ft.dropindex", "ft.aliasadd", "ft.aliasupdate", "ft.aliasdel", // change all shards of the cluster
		"ft.cursor|read", "ft.cursor|del", // the coordinator holds the cursor
	},
	ByKeys:   {"mget", "mset", "del", "unlink", "exists", "touch"},
	Database: {"dbsize", "keys", "randomkey", "flushdb"},
	Cursor:   {"scan", "bless|scan"},
	AllData:  {"flushall"},
	Shards: {"function|delete", "function|flush", "function|kill", "function|load", "function|restore",
		"script|flush", "script|kill", "script|load", "script|show"},
	Used:  {"script|exists", "wait", "waitaof"},
	Nodes: {"client|list", "client|pause", "client|unpause"},
}

// OnShards reports whether a command needs the leader of a shard without cluster mode.
func (s Scope) OnShards() bool { return s >= OneSlot && s != Nodes }

// simpleCommands are those of a command.SimpleTransaction.
var simpleCommands = []string{"set", "setex", "psetex", "mset", "expire", "pexpire", "del", "unlink"}

// Router plans requests under one table.
type Router struct {
	Table Table
	// Cluster selects the policy of Redis Cluster: the keys of a request share a slot, and clients find its leader themselves.
	Cluster bool
	Keys    *KeyCache
}

// Command plans a command. p is zero, or has the Footprint of the client's watched keys.
func (r Router) Command(p *Plan, c Call) {
	wide := c.Scope >= Database
	if r.Cluster {
		r.addKeys(p, c)
		p.Split, p.Anywhere = wide && !c.Server, c.Server && !p.hasKeys
		if r.resolveSlot(p); p.Refusal == "" && c.Descriptor.RestrictedInCluster() {
			p.Forbidden = command.DeniedInCluster(c.Descriptor, c.Args)
		}
		return
	}
	if wide && r.Table.Sharded() && (c.Scope >= AllData || !r.Table.IsWhole(c.DB)) {
		p.Databases, p.Writes = c.Covers(), c.Descriptor.Flags&command.Write != 0
		p.Split, p.Keyless, p.DB, p.Slot, p.Lane = true, true, c.DB, NoSlot, Alone
		return
	}
	r.add(p, c)
	acrossSlots := command.CrossSlotCommand
	if c.Scope == ByKeys {
		acrossSlots = command.SplitCommand
	}
	switch r.resolve(p, c.DB, acrossSlots); {
	case !p.Spread:
	case p.Split && !c.Divisible():
		p.Needs, p.Refusal = "", "ERR wrong number of arguments for '"+c.Name+"' command"
	case c.Server && !c.Publishes: // a message waits for its turn without a lane
		p.Lane = Alone
	}
}

// Transaction plans a transaction that begins in db. p is as for Command. It is placed like one command with the scope OneSlot, but
// is split if its database has --split-transactions, it watches no keys, and each of its commands has one slot or the scope ByKeys.
// Server commands that need no shard run on the client's node alone, after the others.
func (r Router) Transaction(p *Plan, db int, calls []Call, watches bool) {
	if r.Cluster {
		for _, c := range calls {
			r.addKeys(p, c)
		}
		p.Anywhere = !slices.ContainsFunc(calls, func(c Call) bool { return !c.Server })
		r.resolveSlot(p)
		return
	}
	for _, c := range calls {
		if r.refuseGlobal(p, c) {
			return
		}
		if !c.Server || c.Scope == Indexes {
			r.add(p, c)
		}
	}
	acrossSlots := command.CrossSlotExec
	switch {
	case watches || !p.crossSlot:
	case slices.ContainsFunc(calls, r.bindsTransaction):
	case slices.ContainsFunc(calls, func(c Call) bool { return !slices.Contains(simpleCommands, c.Name) }):
		acrossSlots = command.DivisibleTransaction
	default:
		acrossSlots = command.SimpleTransaction
	}
	if r.resolve(p, db, acrossSlots); watches && p.Spread {
		p.Lane = Alone
	}
}

// bindsTransaction reports whether a command keeps its transaction from being split.
func (r Router) bindsTransaction(c Call) bool {
	if c.Server { // SELECT and HELLO affect the commands after them
		return c.Descriptor.Has(command.SelectsDatabase) || c.Name == "hello" || c.Scope >= OneSlot && !c.Publishes
	}
	var own Plan
	r.addKeys(&own, c)
	return own.crossSlot && !c.Divisible()
}

// ScriptCall predicts the engine's answer to a command that a script calls. p has the Footprint of the script's request.
func (r Router) ScriptCall(p *Plan, c Call) {
	if r.refuseGlobal(p, c) {
		return
	}
	declared := p.Footprint
	if key := command.PatternKey(c.Descriptor, c.Args); key != nil {
		p.Databases = p.Databases.Union(keyspace.DatabasesOf(c.DB))
		r.addKey(p, c.DB, key)
	} else {
		r.add(p, c)
	}
	p.crossSlot = p.crossSlot && !declared.crossSlot || p.hasKeys && !declared.hasKeys
	r.resolve(p, c.DB, command.UndeclaredKeys)
}

// refuseGlobal refuses a transaction or a script if c is a data command for all shards, and reports whether it did.
func (r Router) refuseGlobal(p *Plan, c Call) bool {
	if c.Server || c.Scope < AllData || !r.Table.Sharded() {
		return false
	}
	p.Needs, p.Culprit, p.DB, p.Slot = command.NestedGlobalCommand, c.Command, c.DB, NoSlot
	p.Refusal = "ERR a transaction runs on one shard, but this one has a command for all shards: send that command outside MULTI"
	return true
}

// add adds the data that a command uses to the plan's Footprint.
func (r Router) add(p *Plan, c Call) {
	if c.Scope == Indexes {
		c.DB = keyspace.IndexedDB
	}
	p.Writes = p.Writes || c.Descriptor.Flags&command.Write != 0
	if c.namesDatabases {
		p.Culprit = c.Command
		for _, use := range c.Descriptor.DatabaseAccess(c.Args, c.DB, keyspace.Databases, nil) {
			p.Databases = p.Databases.Union(keyspace.DatabasesOf(use.DB))
		}
	} else {
		p.Databases = p.Databases.Union(keyspace.DatabasesOf(c.DB))
	}
	switch {
	case r.Table.IsWhole(c.DB):
		return
	case c.Descriptor.StaysInDatabase():
		p.Needs, p.Culprit = command.NestedWholeCommand, c.Command
	case !c.namesDatabases && command.DeniedInCluster(c.Descriptor, c.Args) != "":
		p.Needs, p.Culprit = command.KeyPatterns, c.Command
	}
	r.addKeys(p, c)
}

func (r Router) addKeys(p *Plan, c Call) {
	var keys [][]byte
	switch {
	case !c.Server:
		positions, _ := r.Keys.Lookup(c.Descriptor, c.Args) // the handler reports invalid arguments
		for _, i := range positions {
			r.addKey(p, c.DB, c.Args[i])
		}
	case c.KeysOf != nil:
		keys = c.KeysOf(c.Args)
	case c.Channels != nil && r.Cluster:
		keys = c.Channels(c.Args)
	}
	for _, key := range keys {
		r.addKey(p, c.DB, key)
	}
}

func (r Router) addKey(p *Plan, db int, key []byte) {
	switch slot := int(keyspace.Slot(key)); {
	case !p.hasKeys:
		p.FirstSlot, p.hasKeys = slot, true
	case slot != p.FirstSlot:
		p.crossSlot, p.crossShard = true, p.crossShard || r.Table.ShardOf(db, slot) != r.Table.ShardOf(db, p.FirstSlot)
	}
}

// resolveSlot completes a plan in cluster mode.
func (r Router) resolveSlot(p *Plan) {
	switch p.Slot = p.FirstSlot; {
	case !p.hasKeys:
		p.Slot = NoSlot
	case p.crossSlot && r.Table.ShardOf(0, p.Slot) != 0: // as in Redis, an unassigned first slot is reported instead
		p.Refusal = CrossSlot
	}
}

// resolve completes a plan without cluster mode. acrossSlots classifies the request if its keys are in several slots. Unless it
// may be split, it is then refused even if one shard has them all, so that a later migration breaks nothing that has worked.
func (r Router) resolve(p *Plan, db int, acrossSlots command.Dependency) {
	t := r.Table
	if p.Databases.IsZero() {
		p.Databases = keyspace.DatabasesOf(db)
	} else if !p.Databases.Has(db) {
		db = p.Databases.First()
	}
	if p.DB, p.Slot, p.Lane = db, NoSlot, Lane(db); !t.Sharded() {
		p.Lane = shardLane(t.ShardOf(db, 0))
		return
	}
	switch p.Spread = !t.IsWhole(db); {
	case p.Databases.Len() > 1:
		p.Lane = Alone // the databases may move separately
		for other := range p.Databases.All() {
			if other != db && (p.Spread || !t.IsWhole(other) || t.ShardOf(other, 0) != t.ShardOf(db, 0)) {
				p.Needs, p.Refusal = command.CrossDatabase, command.CrossShard(min(db, other), max(db, other))
				break
			}
		}
	case !p.Spread:
	case p.Needs != "":
		p.Refusal = command.SpreadError("this command or transaction can use only the keys that it names", db)
	case !p.crossSlot:
		p.Slot = p.FirstSlot
	case !t.Splits(db, acrossSlots):
		p.Needs, p.Refusal = acrossSlots, command.SpreadError("the keys of this command or transaction must be in one slot", db)
	default:
		if p.Needs, p.Split = acrossSlots, p.crossShard; t.IsMigrating(db) { // if one of its slots freezes, no call on another one may overtake it
			p.Lane = Alone
		}
	}
}

// Action is a node's next step with a request.
type Action uint8

// The results of Decide.
const (
	Local    Action = iota // run it on this node
	Forward                // send it to the shard's leader, which may be this node, over the client's upstream
	Redirect               // name the leader to the client, or return the request to the node that has forwarded it
	Split                  // run it in parts, and merge their replies
	Wait                   // decide again when more of the client's calls have finished
	Refuse                 // reply with Plan.Refusal or Plan.Forbidden
)

// State is the relation of a node and a client to the shard of a plan.
type State struct {
	Leads    bool // this node leads the shard, and can serve the request
	Forwards bool // it may forward the request: it is the client's node, and cluster mode is off
	// Replica is set if the node does not lead, but has a replica that may answer a data command or a transaction that only reads
	// and is not split. That holds for any such read if the client accepts stale data (READONLY, read-replica-local-reads).
	// Otherwise it holds with follower-reads, the default, for linearizable reads of named keys, such as GET, except blocking ones, TOUCH and those
	// after WATCH. In cluster mode it always needs READONLY. docs/reads.md lists when a replica leaves a read to the leader.
	Replica bool

	Unfinished bool // the client has unfinished calls
	Batched    bool // some of them may be in the shard's batches, or for a split in any
	Upstream   bool // some of them are in the upstream to the shard
	Watching   bool // the client watches keys through an upstream to this node
}

// Decide returns the action for a plan. A client's unfinished calls on one slot are always in one queue, which keeps their order:
// the batches of a local shard, or one upstream.
func Decide(p *Plan, s State) Action {
	switch here := s.Leads || s.Replica; {
	case p.Refusal != "", p.Forbidden != "" && here:
		return Refuse
	case p.Anywhere:
		return Local
	case p.Split && s.Batched, !p.Split && s.Replica && s.Unfinished:
		return Wait
	case p.Split:
		return Split
	case s.Replica, s.Leads && !s.Upstream && !s.Watching:
		return Local
	case !s.Forwards:
		return Redirect
	case s.Batched, s.Leads && !s.Watching && !p.Spread: // the latter returns a long pipeline to the local path
		return Wait
	}
	return Forward
}
