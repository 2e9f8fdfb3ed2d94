package session

import (
	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/internal/forwarding/traffic"
	"github.com/larder-db/larder/server/session/internal/trafficprobe"
)

// This file connects sessions to package trafficprobe.

// observeTraffic classifies an admitted request. Queued commands are classified with their EXEC.
func (s *session) observeTraffic(w *traffic.Watch, r *request) {
	e := r.entry
	if r.probe != nil || s.multi != nil && !r.isExec() && e.Row.Name != "DISCARD" {
		return
	}
	x := trafficprobe.Request{
		Call: e.callIn(r.db, r.args), User: s.identity.UserName(),
		Counts: s.duties.Reports && (e.AtLeader() || r.isExec()), IsBackup: s.client.File.isBackup(e.Row.Name),
	}
	if r.isExec() && s.multi != nil && !s.multi.Failed {
		x.Queued = s.host.callsOf(r.db, s.multi.Commands, s.duties)
	}
	r.probe = s.traffic.Observe(w, &x)
}

// PlacementRefusals returns the number of requests that have failed because of the placement of databases.
func (h *Host) PlacementRefusals() int64 { return h.traffic.Refused.Load() }

// probeScripts makes the scripts of a request that runs in one of several shards count their refused calls.
func (s *session) probeScripts(r *request, p *route.Plan) {
	if r.probe == nil && (r.entry.Row.Flags&command.RunsScript != 0 || r.isExec() && s.multi.Flags&command.RunsScript != 0) {
		r.probe = trafficprobe.New(s.identity.UserName(), &r.entry.route, p)
	}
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
				trafficprobe.ClassifyBlocked(s.identity.UserName(), x.entry.callIn(x.caller.db, x.args), add)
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
