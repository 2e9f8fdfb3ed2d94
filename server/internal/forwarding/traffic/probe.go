package traffic

import (
	"cmp"
	"slices"
	"strings"

	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/internal/forwarding/route"
)

// A Probe finds out how requests depend on the placement of databases.
//
// It counts the requests that the present placement refuses. During the check before a move or a spread, it also counts those that
// another placement would refuse or split, by planning them under route.Apart. The client's node examines the arguments. The keys
// that a script uses are known only while it runs, so the node that runs it examines its calls.
//
// Invariant: a request counts at most once for each class.

// Probe counts the dependencies of one request. The goroutine that runs the request uses it.
type Probe struct {
	watch    *Watch // nil outside a check
	user     string
	command  *route.Command
	db       int
	declared route.Footprint
	counted  []status.TrafficClass
}

// NewProbe returns the probe for a user's command with the given plan, outside a check.
func NewProbe(user string, c *route.Command, p *route.Plan) *Probe {
	return &Probe{user: user, command: c, db: p.DB, declared: p.Footprint}
}

func apartRouter() route.Router { return route.Router{Table: route.Apart, Keys: new(route.KeyCache)} }

// CountRefusal counts a user's command that the router has refused because of the placement.
func CountRefusal(r *Recorder, user string, c *route.Command, p *route.Plan) {
	NewProbe(user, c, p).count(p, r.CountRefusal)
}

// ClassifyBlocked passes the classes of a user's blocked command to add.
func ClassifyBlocked(user string, c route.Call, add func(status.TrafficClass)) {
	var p route.Plan
	apartRouter().Command(&p, c)
	(&Probe{user: user, command: c.Command}).count(&p, add)
}

// DatabasesOf returns the databases that must be on one shard for a command.
func DatabasesOf(c route.Call) (databases keyspace.DatabaseSet) {
	var buffer [3]rights.DatabaseUse
	for _, use := range c.Descriptor.DatabaseAccess(c.Args, c.DB, keyspace.Databases, buffer[:0]) {
		if use.DB != rights.AllDatabases {
			databases = databases.Union(keyspace.DatabasesOf(use.DB))
		}
	}
	return databases
}

// DatabasesOfTransaction is DatabasesOf for the commands of a transaction.
func DatabasesOfTransaction(calls []route.Call) (databases keyspace.DatabaseSet) {
	for _, c := range calls {
		switch {
		case c.Scope == route.Indexes:
			databases = databases.Union(keyspace.DatabasesOf(keyspace.IndexedDB))
		case !c.Server:
			databases = databases.Union(DatabasesOf(c))
		}
	}
	return databases
}

// count passes the classes of a plan to add, except those that it has passed before.
func (x *Probe) count(p *route.Plan, add func(status.TrafficClass)) {
	label := func(name string) string { return strings.ToUpper(strings.ReplaceAll(name, "|", " ")) }
	c := status.TrafficClass{Dependency: p.Needs, DB: p.DB, Command: label(x.command.Name), User: x.user}
	others := keyspace.DatabasesOf(0)
	switch {
	case p.Needs == "":
		return
	case p.Culprit == nil && p.Needs == command.CrossDatabase:
		c.Command = "SELECT in " + c.Command
	case p.Culprit != nil && p.Culprit != x.command:
		c.Command = label(p.Culprit.Name) + " in " + c.Command
	}
	if p.Needs == command.CrossDatabase {
		c.DB, others = x.db, p.Databases.Minus(keyspace.DatabasesOf(x.db))
	}
	for c.OtherDB = range others.All() {
		if !slices.Contains(x.counted, c) {
			x.counted = append(x.counted, c)
			add(c)
		}
	}
}

// ExamineScriptCall counts the dependencies of a command that a script has called. caught is set if the script handles its errors.
func (x *Probe) ExamineScriptCall(r *Recorder, c route.Call, ran, caught bool, failure string) {
	refused := !caught && command.IsPlacementError(failure)
	if c.Server || !refused && (x.watch == nil || !ran) {
		return
	}
	p := route.Plan{Footprint: x.declared}
	apartRouter().ScriptCall(&p, c)
	if refused {
		p.Needs = cmp.Or(p.Needs, command.UndeclaredKeys)
		x.count(&p, r.CountRefusal)
		return
	}
	if caught && p.Needs != "" && p.Needs != command.CrossDatabase && !p.Needs.NeedsOneShard() {
		p.Needs, p.Culprit = command.CaughtScriptCall, c.Command
	}
	x.count(&p, x.watch.Count)
}

// Request is an admitted command during a check.
type Request struct {
	route.Call
	User string
	// Queued has the commands of the transaction if the request is an EXEC that runs them. Otherwise it is nil.
	Queued []route.Call
	// Counts is set if the command runs on shards, and its client is connected to this node.
	Counts bool
	// IsBackup is set if it asks for one RDB file of all shards.
	IsBackup bool
}

// Observer classifies the requests of one connection during checks. The zero value is ready.
type Observer struct {
	watched *watchedKeys // may be nil
}

// watchedKeys describes the keys of the client's WATCH commands during a check.
type watchedKeys struct {
	during *Watch
	keys   route.Footprint
}

// Observe counts a request, and returns the probe for the calls of its scripts.
func (o *Observer) Observe(w *Watch, r *Request) *Probe {
	var p route.Plan
	name, watches := r.Descriptor.Name, o.watched != nil && o.watched.during == w
	if watches && (name == "EXEC" || name == "WATCH") {
		p.Footprint = o.watched.keys
	}
	if r.Queued != nil {
		apartRouter().Transaction(&p, r.DB, r.Queued, watches)
	} else {
		apartRouter().Command(&p, r.Call)
	}
	switch name {
	case "WATCH":
		o.watched = &watchedKeys{w, p.Footprint}
	case "EXEC", "DISCARD", "UNWATCH", "RESET":
		o.watched = nil
	}
	if r.IsBackup {
		w.Count(status.TrafficClass{Dependency: command.RDBBackup, Command: name, User: r.User})
	}
	probe := NewProbe(r.User, r.Command, &p)
	probe.watch = w
	if r.Counts {
		w.CountRequest(r.DB)
		probe.count(&p, w.Count)
	}
	return probe
}
