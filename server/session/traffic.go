package session

import (
	"cmp"
	"slices"
	"strings"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/internal/forwarding/traffic"
)

// Sessions count the requests that the placement of databases refuses. During the check before a move or a spread, they also count
// those that another placement would refuse or split, by planning them under route.Apart. The client's node examines the arguments.
// The keys that a script uses are known only while it runs, so the node that runs it examines its calls.

// trafficProbe counts the dependencies of one request, each once. The goroutine that runs the request uses it.
type trafficProbe struct {
	watch    *traffic.Watch // nil outside a check
	user     string
	entry    *Entry
	db       int
	declared route.Footprint
	counted  []cluster.TrafficClass
}

// trafficKeys describes the keys of the client's WATCH commands during a check.
type trafficKeys struct {
	during *traffic.Watch
	keys   route.Footprint
}

func apartRouter() route.Router { return route.Router{Table: route.Apart, Keys: new(route.KeyCache)} }

// observeTraffic classifies an admitted request. Queued commands are classified with their EXEC.
func (s *session) observeTraffic(w *traffic.Watch, r *request) {
	e := r.entry
	if r.probe != nil || s.multi != nil && !r.isExec() && e.Row.Name != "DISCARD" {
		return
	}
	var p route.Plan
	watches := s.trafficKeys != nil && s.trafficKeys.during == w
	if watches && (r.isExec() || e.Row.Name == watchName) {
		p.Footprint = s.trafficKeys.keys
	}
	if r.isExec() && s.multi != nil && !s.multi.Failed {
		apartRouter().Transaction(&p, r.db, s.callsOf(r.db, s.multi.Commands), watches)
	} else {
		apartRouter().Command(&p, e.callIn(r.db, r.args))
	}
	switch e.Row.Name {
	case watchName:
		s.trafficKeys = &trafficKeys{w, p.Footprint}
	case execName, "DISCARD", "UNWATCH", "RESET":
		s.trafficKeys = nil
	case "SYNC", "PSYNC":
		s.observeFileTransfer(w, e.Row.Name)
	}
	r.probe = &trafficProbe{watch: w, user: s.identity.UserName(), entry: e, db: p.DB, declared: p.Footprint}
	if s.origin == nil && (e.AtLeader() || r.isExec()) {
		w.CountRequest(r.db)
		r.probe.count(&p, w.Count)
	}
}

// observeFileTransfer counts a SYNC or PSYNC that asks for one RDB file of all shards. A SYNC without options does so too.
func (s *session) observeFileTransfer(w *traffic.Watch, name string) {
	file := s.client.File
	bare := name == "SYNC" && file == FileWishes{}
	if bare || file.Alone && file.Shard == 0 {
		w.Count(cluster.TrafficClass{Dependency: cluster.RDBBackup, Command: name, User: s.identity.UserName()})
	}
}

// count passes the classes of a plan to add, except those that it has passed before.
func (x *trafficProbe) count(p *route.Plan, add func(cluster.TrafficClass)) {
	label := func(name string) string { return strings.ToUpper(strings.ReplaceAll(name, "|", " ")) }
	c := cluster.TrafficClass{Dependency: p.Needs, DB: p.DB, Command: label(x.entry.Name), User: x.user}
	others := keyspace.DatabasesOf(0)
	switch {
	case p.Needs == "":
		return
	case p.Culprit == nil && p.Needs == cluster.CrossDatabase:
		c.Command = "SELECT in " + c.Command
	case p.Culprit != nil && p.Culprit != &x.entry.route:
		c.Command = label(p.Culprit.Name) + " in " + c.Command
	}
	if p.Needs == cluster.CrossDatabase {
		c.DB, others = x.db, p.Databases.Minus(keyspace.DatabasesOf(x.db))
	}
	for c.OtherDB = range others.All() {
		if !slices.Contains(x.counted, c) {
			x.counted = append(x.counted, c)
			add(c)
		}
	}
}

// countRefusal counts a request that the router has refused because of the placement.
func (s *session) countRefusal(p *route.Plan, e *Entry) {
	(&trafficProbe{user: s.identity.UserName(), entry: e, db: p.DB}).count(p, s.host.traffic.CountRefusal)
}

// PlacementRefusals returns the number of requests that have failed because of the placement of databases.
func (h *Host) PlacementRefusals() int64 { return h.traffic.Refused.Load() }

// probeScripts makes the scripts of a request that runs in one of several shards count their refused calls.
func (s *session) probeScripts(r *request, p *route.Plan) {
	if r.probe == nil && (r.entry.Row.Flags&command.RunsScript != 0 || r.isExec() && s.multi.Flags&command.RunsScript != 0) {
		r.probe = &trafficProbe{user: s.identity.UserName(), entry: r.entry, db: p.DB, declared: p.Footprint}
	}
}

// examineScriptCall counts the dependencies of a command that a script has called. caught is set if the script handles its errors.
func (x *trafficProbe) examineScriptCall(h *Host, c route.Call, ran, caught bool, failure string) {
	refused := !caught && command.IsPlacementError(failure)
	if c.Server || !refused && (x.watch == nil || !ran) {
		return
	}
	p := route.Plan{Footprint: x.declared}
	if apartRouter().ScriptCall(&p, c); refused {
		p.Needs = cmp.Or(p.Needs, cluster.UndeclaredKeys)
		x.count(&p, h.traffic.CountRefusal)
		return
	}
	if caught && p.Needs != "" && p.Needs != cluster.CrossDatabase && !p.Needs.NeedsOneShard() {
		p.Needs, p.Culprit = cluster.CaughtScriptCall, c.Command
	}
	x.count(&p, x.watch.Count)
}

// Traffic answers a request for the node's counts. For a check, it adds the blocked clients and the Redis replicas, which may send
// nothing during the watch. It must not be called on a loop.
func (d nodeSessions) Traffic(q cluster.TrafficRequest) cluster.NodeTraffic {
	h := d[0].host
	t := h.traffic.Answer(q)
	if q.Databases.IsZero() {
		return t
	}
	for _, part := range Ask(h, func(l *Loop) (t cluster.NodeTraffic) {
		add := func(c cluster.TrafficClass) {
			t.Counts = append(t.Counts, cluster.TrafficCount{TrafficClass: c, Count: 1})
		}
		for _, s := range l.sessions {
			if x := s.keyWaits.current; x != nil && q.Databases.Has(x.caller.db) {
				var p route.Plan
				apartRouter().Command(&p, x.entry.callIn(x.caller.db, x.args))
				(&trafficProbe{user: s.identity.UserName(), entry: x.entry}).count(&p, add)
				t.Requests++
			} else if s.listener.IsReplica() {
				add(cluster.TrafficClass{Dependency: cluster.RedisReplica, Command: "PSYNC", User: s.identity.UserName()})
			}
		}
		return t
	}) {
		t.Requests, t.Counts = t.Requests+part.Requests, append(t.Counts, part.Counts...)
	}
	return t
}
