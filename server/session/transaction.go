package session

import (
	"cmp"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/internal/access/acl"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/session/internal/multi"
)

// A transaction is queued here, and executed in transaction_exec.go. It passes through up to three stages:
//
//	the lane   With watched keys, it may be proposed only when no entry in flight can modify them. Until then it waits in
//	           its loop's lane, which builds its own batches.
//	the log    Its data commands become one logged command (engine/command/exec.go), in a batch like any write. If all
//	           of them are reads, they join the batch like any read, unless it publishes (pubsub_publish.go).
//	the loop   Its server commands (SELECT, CLIENT, INFO …) run one by one on the loop after the data commands, and their
//	           replies are inserted in order (transaction_reply.go). The data commands already account for a preceding SELECT.

// transaction holds the commands that a client has queued since MULTI.
type transaction struct {
	multi.Queue[*Entry]
	scriptRoute scriptRoute // of the first script without declared keys that uses one; applies if no command has keys
	checkedUser *acl.User   // the user whose permissions the queued commands passed
}

// dataCommands returns the number of queued data commands.
func (m *transaction) dataCommands() (n int) {
	for i := range m.Commands {
		if m.Commands[i].Entry.Own == nil {
			n++
		}
	}
	return n
}

// queuedCommand is a command in a transaction.
type queuedCommand = multi.Command[*Entry]

// summary returns the properties that the command gives to a transaction.
func (e *Entry) summary() multi.Summary {
	x := multi.Summary{Flags: e.Descriptor.Flags, NeedsLeader: e.AtLeader()}
	switch {
	case e.Own == nil:
		x.HasData = true
	case e.Own.Publishes:
		x.Publishes, x.ServerSteps = true, multi.PublishingSteps
	default:
		x.ServerSteps = multi.BlockingSteps
	}
	return x
}

// enqueue validates a command, adds it to the open transaction and replies QUEUED. EXEC passes the gate for all commands, but
// as in Redis, one that would be refused now is refused at once.
func (s *session) enqueue(r *request) step {
	e, desc, args, m := r.entry, r.entry.Descriptor, r.args, s.multi
	isScript := desc.Flags&command.RunsScript != 0
	switch {
	case desc.Flags&command.NoMulti != 0 || e.Own != nil && e.Own.Alone:
		return s.reject(r, notInMulti.Error())
	case e.Own == nil && m.Conflict(desc) != nil:
		return s.reject(r, "ERR this command cannot follow "+m.Conflict(desc).Name+" in a transaction, because it would run first")
	case isScript:
		if r.scriptRoute.final = r.scriptRoute.final || m.scriptRoute.found; !s.locateScript(r) {
			return retry
		}
		if !m.scriptRoute.found {
			m.scriptRoute = r.scriptRoute
		}
	}
	ls, why := s.routeQueued(r)
	if why != nil {
		return s.redirect(r, why)
	}
	if r.db = m.DB; ls != nil && desc.Flags&command.Write != 0 && s.duties.Admits { // a forwarded client sees only the reply of EXEC
		if v := ls.checkCall(&r.call, args); v.refusal != "" {
			return s.reject(r, v.refusal)
		}
	}
	d := multi.Description{Summary: e.summary(), Logged: args}
	if isScript && ls != nil {
		_, d.Logged = s.loggedScript(ls, m.DB, desc, s.host.Table.loggedArgs(e, args), r.program, 0)
		d.UsesPubSub = mayUsePubSub(ls.shard, desc, args, r.program)
	}
	if e.Own != nil && e.Own.AccessesData != nil && e.Own.AccessesData(args) {
		d.DataAccess = desc
	}
	q := m.Add(e, args, r.program, &d, multi.Limits{Entry: node.MaxEntry, Arguments: s.limits.QueryBuffer})
	if q == nil {
		return s.reject(r, "ERR the transaction is too large: see client-query-buffer-limit")
	}
	m.DB = s.host.selectedAfter(m.DB, q, s.duties)
	w := s.writer()
	w.Simple("QUEUED")
	r.status = queued
	return s.respond(r, w, untimed)
}

// routeQueued returns the local shard that would run a data command of the open transaction now, or nil. EXEC decides where the
// transaction runs, but as in Redis Cluster, a command that this node does not serve is rejected at once.
func (s *session) routeQueued(r *request) (ls *loopShard, why error) {
	rt := s.host.Node.Routing.Load()
	sh := rt.Sole
	if rt != s.soleRouting {
		var p route.Plan
		s.loop.router(rt).Command(&p, r.entry.callIn(s.multi.DB, r.args))
		if p.Split && s.inCluster() && len(s.host.Node.Local()) > 1 {
			return nil, notInMulti
		}
		var x route.State
		p.Split, r.slot = false, p.Slot
		sh, x = s.survey(&p, r, rt, rt.OwnerIn(p.DB, p.FirstSlot))
		switch action := route.Decide(&p, x); {
		case !s.inCluster():
		case action == route.Refuse:
			why = DenialText(cmp.Or(p.Refusal, p.Forbidden))
		case action == route.Redirect && !s.watches.isSpoilt(false): // otherwise EXEC aborts, which is clearer
			why = s.notLeaderError(p.Slot)
			_ = s.noteRedirection(why)
		}
		if why != nil || !x.Leads {
			return nil, why
		}
	}
	if r.entry.Own == nil {
		ls = s.loop.shardState(sh)
		ls.countRequest(r)
	}
	return ls, nil
}

// closeQueue ends the open transaction, if any. Its keys stay watched.
func (t *transactionState) closeQueue() {
	if t.multi != nil {
		t.multi.Close()
		t.multi = nil
	}
}

// queuedBytes returns the memory of all open transactions.
func (d nodeSessions) queuedBytes() int64 {
	var sum int64
	for _, l := range d {
		sum += l.queuedMemory.Bytes()
	}
	return sum
}
