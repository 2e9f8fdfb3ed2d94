package session

import (
	"fmt"
	"strings"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/raftfsm/reads"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/readplan"
)

// The gate is the second stage. It has the rules that decide whether a request may run now, and applies them to every attempt:
//
//	admit          all commands
//	locate         commands on a shard, which route has chosen (route.go)
//	admitRead      reads that are answered outside the log
//	checkWrite     all writes, on any path and any goroutine; a new rule for writes belongs here
//	admitWrite     adds the limits of an event loop to checkWrite, and issues the permit without which no write joins a batch (gate_write.go)
//	admitOffLoop   is checkWrite for writes with entries of their own: those of workers, and the pops of blocked clients

// admit checks whether the client may run a command now. e and args are the command as the client sent it.
func (s *session) admit(r *request, e *Entry, args [][]byte) step {
	if e == nil || s.origin.AwaitsIntroduction() {
		return s.runUnlisted(r)
	}
	mayWrite := e.Descriptor.Flags&(command.Write|command.MayReplicate) != 0
	if mayWrite {
		s.cold.NoteWrite(s.replies.Issued())
	}
	if why := s.checkCommand(e, args, mayWrite); why != "" {
		return s.reject(r, why)
	}
	if why := s.checkAccess(r, e, args); why != "" {
		return s.reject(r, why)
	}
	if s.multi != nil && s.multi.checkedUser != r.user && r.isExec() {
		s.recheckQueuedPermissions()
	}
	if s.host.isPausing() && s.isPaused(e, args) && !(r.part != nil && e.route.Scope == route.Nodes) { // the master has admitted it
		return s.obey(r, verdict{wait: forPause})
	}
	if s.host.Node.HoldsCommands() && (e.AtLeader() || r.isExec()) {
		return s.obey(r, verdict{wait: forTransfer})
	}
	s.client.lastCommand = e
	s.isPinned = s.isPinned || e.Descriptor.Builds // a cache lease ends with its session, here or on the leader
	return s.admitInMode(r, e, args)
}

// checkCommand returns the error for a command that is malformed or unavailable, or "".
func (s *session) checkCommand(e *Entry, args [][]byte, mayWrite bool) string {
	switch {
	case e.Container() && len(args) > 1:
		return fmt.Sprintf("ERR unknown subcommand '%s'. Try %s HELP.", resp.Shortened(args[1], resp.ShownBytes), e.Descriptor.Name)
	case !e.Descriptor.ArityOK(len(args)):
		return "ERR wrong number of arguments for '" + e.Name + "' command"
	case s.cold.RefusesWrites() && mayWrite:
		return diskOverloaded
	case e.Own != nil && e.Own.Denied != nil:
		return e.Own.Denied(Client{s})
	}
	return ""
}

// checkAccess returns the error for a missing login or permission, the error that a test has injected, or "".
func (s *session) checkAccess(r *request, e *Entry, args [][]byte) string {
	if s.identity.MustLogIn() && e.Descriptor.Flags&command.NoAuth == 0 {
		return "NOAUTH Authentication required."
	}
	if why := s.checkUsersAreCurrent(e); why != "" {
		return why
	}
	if !r.user.Rights.Unlimited {
		if why := s.checkPermissions(r.user, s.nextDB(), e, args); why != "" {
			return why
		}
	}
	if s.host.Embedded != nil && s.duties.Admits && !s.identity.SharesLogin() {
		name, _, _ := strings.Cut(e.Name, "|")
		return s.host.Embedded.InjectedError(name)
	}
	return ""
}

// admitInMode applies the rules that depend on the connection's state: debugging, subscriptions, leases, fieldsets and forwarding.
func (s *session) admitInMode(r *request, e *Entry, args [][]byte) step {
	if s.client.Debugs && (e.Descriptor.HasSource() || e.Descriptor.BySHA()) {
		return s.refuseDebugging(r)
	}
	why := ""
	if s.listener.IsListening() {
		s.listener.Hear()
		why = s.listener.Denial(e.Name, e.Descriptor.Flags, s.resp3 || e.Own != nil && e.Own.Subscribed)
	}
	if e.Descriptor.Builds && r.sent == nil && s.duties.Translates { // the user may have lost the permission for a lease during a wait
		s.rewrite(r)
	}
	if why == "" && r.entry.pairsEntry != nil { // start could not rewrite it
		_, why = s.fieldsets.Expand(args)
	}
	switch {
	case why != "":
		return s.reject(r, why)
	case s.origin != nil && (s.multi == nil || r.isExec()) && s.host.refusesForwarded(s.origin, e):
		return s.refuseForwarded(r)
	}
	return proceed
}

// locate returns the loop's state for the home of a request once that owns the slot, and sets the request's slot.
func (s *session) locate(r *request) (*loopShard, step) {
	ls := s.loop.shardState(s.home.shard)
	r.slot = s.home.slot
	if r.isStaleIn(ls.shard) {
		return nil, s.refuseForwarded(r)
	}
	if refusal, lacks := ls.lacksSlot(r.db, r.slot); lacks {
		return nil, s.awaitSlot(r, ls.shard, refusal)
	}
	ls.countRequest(r)
	return ls, proceed
}

// admitRead checks that this node may answer a read from its own data now.
func (s *session) admitRead(r *request, ls *loopShard) step {
	switch {
	case r.onFollower:
		return s.admitOnFollower(r, ls)
	case s.confirmedShard == ls:
		r.verdict = s.confirmedBy
	case r.plan.Role != readplan.Stale:
		return s.confirmLeader(r, ls)
	}
	return proceed
}

// confirmLeader checks that this node was the shard's leader when the request arrived, or later; see read_confirm.go.
func (s *session) confirmLeader(r *request, ls *loopShard) step {
	v := ls.shard.Group.AdmitRead(&s.arrivedAt, &ls.evidence, nil)
	if v == reads.Wait && ls.accepts(s.origin.Vouch()) {
		v = reads.Confirmed
	}
	if v == reads.Wait && ls.evidence.HasPartial(s.arrivedAt) && s.bypassesReleased(r, ls) {
		return s.obeyVerdict(r, ls, reads.Bypassed)
	}
	st := s.obeyVerdict(r, ls, v)
	if st == proceed && s.origin != nil {
		return s.admitForwarded(r, ls)
	}
	return st
}

// locateAtLeader is locate and confirmLeader for a command that must follow the session's unfinished calls.
func (s *session) locateAtLeader(r *request) (*loopShard, step) {
	if s.unfinished() > 0 {
		return nil, retry
	}
	ls, st := s.locate(r)
	if st != proceed {
		return nil, st
	}
	return ls, s.confirmLeader(r, ls)
}

// admitBlocking passes a command that may wait for keys through the gate. It returns the shard and its leader's term.
func (s *session) admitBlocking(r *request) (ls *loopShard, term uint64, st step) {
	if s.unfinished() > 0 {
		return nil, 0, retry
	}
	if ls, st = s.locate(r); st != proceed {
		return nil, 0, st
	}
	if r.entry.Descriptor.Flags&command.Write != 0 {
		if st = s.awaitReceipts(r); st != proceed {
			return nil, 0, st
		}
	}
	if r.unconfirmed = s.expectsElement(r, ls); !r.unconfirmed {
		st = s.confirmLeader(r, ls)
	}
	if st == proceed && r.entry.Descriptor.Flags&command.Write != 0 {
		st = s.obey(r, ls.checkCall(&r.call, r.args))
	}
	if st != proceed {
		return nil, 0, st
	}
	if entrySize(r.args) > node.MaxEntry {
		return nil, 0, s.reject(r, tooLarge)
	}
	if term = ls.shard.Group.LeaderTerm(); term == 0 { // a new leader may not have applied all entries of earlier terms yet
		return nil, 0, s.awaitConfirmation(ls)
	}
	s.loop.endRead()
	s.host.trace("blocking")
	return ls, term, proceed
}

// verdict is the answer of a rule. The zero value admits the command.
type verdict struct {
	refusal string    // the error text, or ""
	wait    *waitKind // the condition that the command must wait for, or nil
}

// obey rejects a request or blocks its session, as the verdict demands.
func (s *session) obey(r *request, v verdict) step {
	switch {
	case v.refusal != "":
		return s.reject(r, v.refusal)
	case v.wait == nil:
		return proceed
	}
	r.plan.Tries.Expiries = 0 // more keys may expire during the wait
	s.block(v.wait, nil)
	return retry
}

// checkWrite applies the rules for all writes of clients to one command: a plain write, a script, a command of a transaction,
// a blocking command or its pop, a call that is retried, or a write that a worker proposes. args is nil if they are not known.
// The verdict may have both a refusal and a wait. The caller may hold the shard's lock, so no rule may take it.
func checkWrite(sh *node.Shard, c *caller, desc *command.Command, args [][]byte) (v verdict) {
	if sh.Node.Pause.Holds(desc) {
		v.wait = forPause
	}
	keys, writes := sh.Engine.Keys(), desc.Flags&command.Write != 0
	switch at := keys.Following(); {
	case at != nil && writes:
		v.refusal = fmt.Sprintf("%s It is a standby of cluster %.8s.", command.ReadOnlyReplica, at.Cluster)
	// Other changes would conflict with an importer's commands. FLUSHALL is allowed, and abandons the import.
	case writes && keys.Importing() && !c.importer && !desc.Has(command.AllowedDuringImport):
		v.refusal = command.ReadOnlyReplica
	default:
		v.refusal = sh.Refuse(desc) // memory, disk and feature level
	}
	if claimed := keys.Claimed(); v.refusal == "" && !claimed.IsZero() && !c.importer {
		v.refusal = desc.ClaimRefusal(args, c.db, claimed.Has)
	}
	if v.refusal == "" && args != nil && sh.HasDatabaseLimits() {
		if db, grows := growingDatabase(desc, c.db, args); grows && sh.DatabaseRefuses(db, desc) {
			v.refusal = command.DatabaseFull(db)
		}
	}
	if v.refusal != "" && mayUseHeadroom(sh, c, desc) {
		return checkWrite(sh, c, asDraining(desc), args)
	}
	return v
}

// admitOffLoop is checkWrite for a write that is proposed outside the batches of the loops. In place of a permit, the write
// counts in offLoopWrites until the caller calls releaseOffLoop, whatever the verdict.
func (h *Host) admitOffLoop(sh *node.Shard, c *caller, desc *command.Command, args [][]byte) verdict {
	h.offLoopWrites.Add(1) // before the check, so that CLIENT PAUSE cannot miss it
	v := checkWrite(sh, c, desc, args)
	if v.wait != nil {
		h.trace(v.wait.name)
	}
	return v
}

func (h *Host) releaseOffLoop() { h.offLoopWrites.Add(-1) }

// WriteRefusal returns the error text if sh cannot accept a write to db now, or "". It is checkWrite for server commands.
func WriteRefusal(sh *node.Shard, db int, desc *command.Command, importer bool) string {
	return checkWrite(sh, new(callerIn(db, importer)), desc, nil).refusal
}

// checkCall calls checkWrite for a command, or for each write of a transaction.
func (ls *loopShard) checkCall(c *call, args [][]byte) verdict {
	if c.exec == nil {
		return ls.checkCommand(&c.caller, c.entry.Descriptor, args)
	}
	for i := range c.exec.steps {
		q := &c.exec.steps[i]
		if !q.isData || q.Entry.Descriptor.Flags&command.Write == 0 {
			continue
		}
		stepCaller, desc := c.caller, q.Entry.Descriptor
		stepCaller.db = q.db
		if desc.Flags&command.TouchesAll != 0 { // the last of a full disk's reserve is for tiny entries
			desc = new(*desc)
			desc.Flags &^= command.TouchesAll
		}
		v := ls.checkCommand(&stepCaller, desc, q.Args)
		if v.refusal != "" || v.wait != nil && !(v.wait == forPause && c.session.isReadOnlyScript(q.Entry.Descriptor, q.Args)) {
			return v
		}
	}
	return verdict{}
}

// checkCommand is checkWrite, but lets the holder of a lock renew it at a limit.
func (ls *loopShard) checkCommand(c *caller, desc *command.Command, args [][]byte) verdict {
	v := checkWrite(ls.shard, c, desc, args)
	if v.refusal != "" && desc.TakesLock() {
		return checkWrite(ls.shard, c, ls.asRenewal(c, desc, args), args)
	}
	return v
}
