package session

import (
	"cmp"
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/internal/access/accounts"
	"github.com/larder-db/larder/server/internal/access/acl"
	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/responses"
)

// The first stage has the rules that apply once to a request, however often it is attempted. start precedes the first attempt.
// announce follows the first attempt that is not retried, so that a command which waits at the gate is neither counted nor shown.

// start resolves the subcommand, rewrites the arguments, and applies CLIENT REPLY, CLIENT CACHING and the user's quota.
func (s *session) start(r *request) step {
	r.started, r.session, r.slot = true, s, noSlot
	r.seed = s.host.Node.Random()
	r.silent, s.client.skipNext = s.client.replyOff || s.client.skipNext, false
	r.caching = s.tracking.IsCaching()
	if e := r.entry; e != nil && e.Container() && len(r.args) > 1 {
		r.entry = cmp.Or(s.host.Table.Sub(e, r.args[1]), e)
	}
	bytes := argumentBytes(r.args)
	s.timing.Add(classOf(r, s.multi), bytes)
	if limits := &s.loop.thresholds; limits.MayBeLarge(len(r.args), bytes) {
		s.logIfLarge(r, limits)
	}
	if e := r.entry; e != nil && e.rewritable && s.duties.Translates && e.Descriptor.ArityOK(len(r.args)) {
		s.rewrite(r)
	}
	if s.client.Console {
		s.substituteEdit(r)
	}
	r.readOnly = s.multi != nil && r.isExec() && s.multi.Flags&command.Write == 0
	if s.origin != nil {
		r.takeHeaders(s.origin, s.multi, s.watches.local != nil)
	}
	if e := r.entry; e != nil && e.takesTicket && s.startPop(r) == finished {
		return finished
	}
	if r.user.Quota != (acl.Quota{}) {
		return s.obey(r, checkQuota(&s.identity, r.user, r.entry))
	}
	return proceed
}

func argumentBytes(args [][]byte) (n int) {
	for _, a := range args {
		n += len(a)
	}
	return n
}

// classOf returns the class of a request for response times. m is the open transaction, or nil.
func classOf(r *request, m *transaction) waits.Class {
	switch {
	case m == nil && r.entry != nil:
		return r.entry.class
	case m != nil && r.isExec():
		return responses.ClassOf(m.Flags)
	}
	return waits.Other
}

// rewrite replaces a command whose meaning depends on the connection or on this node by one whose meaning does not.
func (s *session) rewrite(r *request) {
	e, args := r.entry, r.args
	switch {
	case e.namesDatabases:
		args = e.Descriptor.LimitDatabases(args, s.host.Config.Load().Databases)
	case e.pairsEntry != nil:
		if pairs, errText := s.fieldsets.Expand(args); errText == "" {
			e, args = e.pairsEntry, pairs
		}
	case e.Descriptor.Builds && !r.user.Rights.Unlimited && !r.user.Rights.AllowsKeyIn(s.nextDB(), e.permissions.Rule, args[1], rights.Write):
		args = append(slices.Clone(args), []byte("LEASE"), []byte("0")) // a lease that cannot be filled would block other clients
	}
	if &args[0] != &r.args[0] {
		r.sent = &parsedCommand{entry: r.entry, args: resp.CloneArgs(r.args)}
		r.entry, r.args = e, args
	}
}

// announce counts a request, and passes it to MONITOR and the audit log. e and args are the command as the client sent it.
func (s *session) announce(r *request, e *Entry, args [][]byte) {
	r.announced = true
	s.commandCount++
	if e == nil || r.part != nil { // the client's node has announced the whole command
		return
	}
	if s.origin != nil {
		if e.Name != "script|load" && e.Name != "unwatch" { // upstreams send these themselves
			s.origin.Count()
		}
		if repeatsLocalCommand(e) {
			r.tally = stats.TalliedElsewhere
		}
	}
	switch r.status {
	case refused:
		s.loop.metrics.Commands[e.ID].Rejected++
	case queued:
	default:
		s.loop.metrics.CountCall(r.entry.ID, &r.tally)
		if s.host.monitors.Any() {
			s.showRequest(r, e, args)
		}
	}
	if s.tracking.IsCaching() && s.multi == nil && !strings.HasPrefix(e.Name, "client") {
		s.tracking.SetCaching(false)
	}
	if a := s.host.audit; a != nil && s.duties.Reports && a.Selects(e.ID) {
		a.Record(loggedClient{Client{s}}, accounts.AuditedCommand{Name: e.Name, Descriptor: e.Descriptor, Args: args, User: r.user.Name, DB: r.db, Outcome: statusNames[r.status]})
	}
}
