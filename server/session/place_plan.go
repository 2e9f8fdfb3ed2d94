package session

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/node"
)

// footprint describes the data that a command or a transaction uses.
type footprint struct {
	databases keyspace.DatabaseSet
	writes    bool

	// The rest concerns only spread databases.
	firstSlot  int
	hasKeys    bool
	crossSlot  bool
	crossShard bool
	needsWhole bool // it uses keys that it does not name
}

// plan is the decision where a command or a transaction runs under one routing.
type plan struct {
	footprint
	owner       *node.Owner // nil if it is split
	ignoresKeys bool        // it is split into one part for each shard
	refusal     string      // the error text if it cannot run, or ""
	db          int         // the first of databases
	slot        int         // noSlot in a whole database, and for keys in several slots
	lane        int
}

// The rules of spread databases, as arguments of command.SpreadError.
const (
	oneSlotRule     = "the keys of this command or transaction must be in one slot"
	namedKeysRule   = "this command or transaction can use only the keys that it names"
	allShardsInExec = "ERR a transaction runs on one shard, but this one has a command for all shards: send that command outside MULTI"
)

// planRequest returns the plan for a request.
func (s *session) planRequest(r *request, rt *node.Routing) plan {
	if r.isExec() {
		return s.planExec(rt, r.db, s.multi.queue, s.placed.watched, s.watcher != nil || s.upstreams.watch())
	}
	var x footprint
	if r.entry.Row.Name == watchName {
		x = s.placed.watched
	}
	p := s.planCommand(rt, r.db, r.entry, r.args, x)
	if r.entry.Row.Flags&command.Blocking != 0 && !rt.IsWhole(p.db) && newForwardedWait(r, s.loop.transport.Now()) != nil {
		p.lane = aloneLane // the commands behind it must not run on other shards in the meantime
	}
	return p
}

// planCommand returns the plan for a command that uses the data of x too.
func (s *session) planCommand(rt *node.Routing, db int, e *Entry, args [][]byte, x footprint) plan {
	rule := e.splitRule
	if rule != nil && rule.reach != byKeys && rt.Sharded() && (rule.reach >= toAllShards || !rt.IsWhole(db)) {
		x.databases, x.writes = rule.databases(db), e.Row.Flags&command.Write != 0
		return plan{footprint: x, ignoresKeys: true, db: db, slot: noSlot, lane: aloneLane}
	}
	s.addFootprint(&x, rt, db, e, args)
	splits := rule != nil && rule.reach == byKeys
	p := x.resolve(rt, db, splits)
	switch {
	case rt.IsWhole(p.db):
	case splits && x.crossShard && !rule.hasCompleteKeys(args):
		p.refusal = "ERR wrong number of arguments for '" + e.Name + "' command"
	case e.Own != nil && e.Own.Publishes:
		p.lane = publishLane
	case e.Own != nil:
		p.lane = aloneLane
	}
	return p
}

// planExec returns the plan for a transaction that begins in db. x has its watched keys, as far as they are known.
func (s *session) planExec(rt *node.Routing, db int, steps []queuedCommand, x footprint, watches bool) plan {
	selected, simple, refusal := db, !watches, ""
	for _, q := range steps {
		e := q.entry
		simple = simple && e.splitsInExec && (e.splitRule == nil || e.splitRule.hasCompleteKeys(q.args))
		switch {
		case e.Row.Has(command.SelectsDatabase):
			if n, errText := s.parseDBIndex(q.args[1]); errText == "" {
				selected = n
			}
		case e.Own == nil && e.splitRule != nil && e.splitRule.reach >= toAllShards && rt.Sharded():
			refusal = allShardsInExec
		case e.Own == nil || e.databases == firstDatabase:
			s.addFootprint(&x, rt, selected, e, q.args)
		}
	}
	p := x.resolve(rt, db, simple && rt.SplitsTransactions(db))
	if refusal != "" {
		p.refusal = refusal
	} else if watches && !rt.IsWhole(p.db) {
		p.lane = aloneLane
	}
	return p
}

// addFootprint adds the data that a command uses while db is selected.
func (s *session) addFootprint(x *footprint, rt *node.Routing, db int, e *Entry, args [][]byte) {
	row := e.Row
	if e.databases == firstDatabase {
		db = keyspace.IndexedDB
	}
	x.writes = x.writes || row.Flags&command.Write != 0
	namesDatabases := e.namesDatabases && row.RestrictedInCluster()
	if namesDatabases {
		for _, use := range row.DatabaseAccess(args, db, keyspace.Databases, nil) {
			x.databases = x.databases.Union(keyspace.DatabasesOf(use.DB))
		}
	} else {
		x.databases = x.databases.Union(keyspace.DatabasesOf(db))
	}
	if rt.IsWhole(db) {
		return
	}
	if e.Own == nil {
		x.needsWhole = x.needsWhole || row.StaysInDatabase() || !namesDatabases && command.DeniedInCluster(row, args) != ""
		positions, _ := s.loop.keyIndexes.lookup(row, args)
		for _, i := range positions {
			x.addKey(rt, db, args[i])
		}
	} else if e.Own.KeysOf != nil {
		for _, key := range e.Own.KeysOf(args) {
			x.addKey(rt, db, key)
		}
	}
}

func (x *footprint) addKey(rt *node.Routing, db int, key []byte) {
	switch slot := int(keyspace.Slot(key)); {
	case !x.hasKeys:
		x.firstSlot, x.hasKeys = slot, true
	case slot != x.firstSlot:
		x.crossSlot, x.crossShard = true, x.crossShard || rt.OwnerIn(db, slot) != rt.OwnerIn(db, x.firstSlot)
	}
}

// resolve returns the plan for a footprint. A command without data runs where db has slot 0. Keys in several slots are refused
// even if one shard has them all, unless the command splits, so that a later migration breaks nothing that has worked.
func (x footprint) resolve(rt *node.Routing, db int, splits bool) plan {
	if x.databases.IsZero() {
		x.databases = keyspace.DatabasesOf(db)
	}
	db = x.databases.First()
	p := plan{footprint: x, owner: rt.OwnerIn(db, x.firstSlot), db: db, slot: noSlot, lane: db}
	switch whole := rt.IsWhole(db); {
	case x.databases.Len() > 1:
		p.lane = aloneLane // the databases may move separately
		for other := range x.databases.All() {
			if other != db && (!whole || !rt.IsWhole(other) || rt.OwnerIn(other, 0) != p.owner) {
				p.refusal = command.CrossShard(db, other)
				break
			}
		}
	case whole:
	case x.needsWhole:
		p.refusal = command.SpreadError(namedKeysRule, db)
	case !x.crossSlot:
		p.slot = x.firstSlot
	case !splits:
		p.refusal = command.SpreadError(oneSlotRule, db)
	default:
		if x.crossShard {
			p.owner = nil
		}
		if isMigrating(rt, db) { // if one of its slots freezes, no call on another one may overtake it
			p.lane = aloneLane
		}
	}
	return p
}

// runsAnywhere reports whether the command needs no leader if there are several shards.
func (e *Entry) runsAnywhere() bool { return e.Own != nil && e.Own.Anywhere }
