package session

import (
	"slices"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/internal/forwarding/traffic"
)

// This file connects sessions to package traffic.

// observeTraffic classifies an admitted request. Queued commands are classified with their EXEC.
func (s *session) observeTraffic(w *traffic.Watch, r *request) {
	e := r.entry
	if r.probe != nil || s.multi != nil && !r.isExec() && e.Descriptor.Name != "DISCARD" {
		return
	}
	x := traffic.Request{
		Call: e.callIn(r.db, r.args), User: s.identity.UserName(),
		Counts: s.duties.Reports && (e.AtLeader() || r.isExec()), IsBackup: s.client.File.isBackup(e.Descriptor.Name),
	}
	if r.isExec() && s.multi != nil && !s.multi.Failed {
		x.Queued = s.host.callsOf(r.db, s.multi.Commands, s.duties)
	}
	r.probe = s.traffic.Observe(w, &x)
}

// noteCombined records the databases that a command or a transaction uses together, so that auto-balance does not separate them.
func (s *session) noteCombined(r *request) {
	switch {
	case r.entry.Own == nil:
		s.host.Node.Combined.Add(traffic.DatabasesOf(r.entry.callIn(r.db, r.args)))
	case !r.isExec() || s.multi.Failed:
	case !slices.ContainsFunc(s.multi.Commands, func(q queuedCommand) bool { return q.Entry.namesDatabases }):
	case s.caller().importer: // its transactions batch the commands of unrelated clients
		for _, c := range s.host.callsOf(r.db, s.multi.Commands, s.duties) {
			if !c.Server {
				s.host.Node.Combined.Add(traffic.DatabasesOf(c))
			}
		}
	default:
		s.host.Node.Combined.Add(traffic.DatabasesOfTransaction(s.host.callsOf(r.db, s.multi.Commands, s.duties)))
	}
}

// PlacementRefusals returns the number of requests that have failed because of the placement of databases.
func (h *Host) PlacementRefusals() int64 { return h.traffic.Refused.Load() }

// probeScripts makes the scripts of a request that runs in one of several shards count their refused calls.
func (s *session) probeScripts(r *request, p *route.Plan) {
	if r.probe == nil && (r.entry.Descriptor.Flags&command.RunsScript != 0 || r.isExec() && s.multi.Flags&command.RunsScript != 0) {
		r.probe = traffic.NewProbe(s.identity.UserName(), &r.entry.route, p)
	}
}

// Traffic answers a request for the node's counts. For a check, it adds the blocked clients and the Redis replicas, which may send
// nothing during the watch. It must not be called on a loop.
func (d nodeSessions) Traffic(q control.TrafficRequest) (control.NodeTraffic, error) {
	h := d[0].host
	t := h.traffic.Answer(q)
	if q.Databases.IsZero() {
		return t, nil
	}
	for _, part := range Ask(h, func(l *Loop) (t control.NodeTraffic) {
		add := func(c status.TrafficClass) {
			t.Counts = append(t.Counts, status.TrafficCount{TrafficClass: c, Count: 1})
		}
		for _, s := range l.sessions {
			if x := s.keyWaits.current; x != nil && q.Databases.Has(x.caller.db) {
				traffic.ClassifyBlocked(s.identity.UserName(), x.entry.callIn(x.caller.db, x.args), add)
				t.Requests++
			} else if s.listener.IsReplica() {
				add(status.TrafficClass{Dependency: command.RedisReplica, Command: "PSYNC", User: s.identity.UserName()})
			}
		}
		return t
	}) {
		t.Requests, t.Counts = t.Requests+part.Requests, append(t.Counts, part.Counts...)
	}
	return t, nil
}
