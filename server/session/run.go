package session

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/session/internal/readplan"
)

// The third stage runs a request on one of four executors: the loop, a worker, a batch or the leader (forward.go). A server command
// runs on the loop (run_loop.go), and a write in a batch (run_batch.go). For a read, the planner chooses (read.go).

// run sends an admitted request to the open transaction, to the leader, or to the function for its kind.
func (s *session) run(r *request) step {
	e, desc := r.entry, r.entry.Descriptor
	if w := s.host.traffic.Watching(); w != nil {
		s.observeTraffic(w, r)
	}
	if desc.BySHA() && s.fetchScript(r) {
		return retry
	}
	if s.multi != nil && (e.Own == nil || !e.Own.InMulti) {
		return s.enqueue(r)
	}
	if e.namesDatabases || s.multi != nil {
		s.noteCombined(r)
	}
	if e.Own != nil && s.awaitChangeRelay(r) {
		return retry
	}
	if s.tracking.IsOn() {
		s.trackCommand(r)
	}
	if desc.Has(command.WaitsForReplicas) && s.holdSatisfiedWait(r) == inFlight {
		return inFlight
	}
	if s.multi == nil && (e.route.Scope >= route.OneSlot || e.route.Channels != nil && s.inCluster()) {
		if st := s.route(r); st != proceed {
			return st
		}
	}
	switch {
	case e.Own != nil:
		return s.runServerCommand(r)
	case desc.Flags&command.RunsScript != 0:
		return s.runScript(r)
	case r.importer: // an importer's commands never block: they already succeeded on the source
	case desc.Waits(r.args):
		if desc.Tried {
			return s.awaitLock(r)
		}
		if wanted, ok := desc.Wants(r.args, reply.Discard); ok {
			if st := s.batchBlocking(r, &wanted); st != proceed {
				return st
			}
		}
		return s.awaitKeys(r)
	case desc.Flags&command.Blocking != 0:
		if wanted, waits := command.WantsEntries(desc, r.args); waits {
			return s.readStreamsOrWait(r, &wanted)
		}
	}
	if desc.Fills {
		if token, givesUp := command.GivesUp(r.args); givesUp {
			return s.releaseLease(r, token)
		}
	}
	ls, st := s.locate(r)
	switch {
	case st != proceed:
		return st
	case desc.Builds:
		return s.read(r, ls, readplan.CacheFetch)
	case desc.Flags&command.Write == 0:
		return s.read(r, ls, readplan.Command)
	case !desc.Fills && s.expectsNoChange(r, ls):
		return s.read(r, ls, readplan.TriedWrite)
	}
	return s.write(r, ls)
}
