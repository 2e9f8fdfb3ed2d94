package session

import (
	"fmt"
	"strings"

	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/audit"
)

// Audit is the audit log together with the selection of commands that it records.
type Audit struct {
	log      *audit.Log
	selected []bool // indexed by Entry.ID
}

// SetAudit enables audit logging of all logins and of the commands that words select. The words use the syntax of ACL
// rules, except that a name without a sign adds the command.
func (h *Host) SetAudit(log *audit.Log, words []string) error {
	s := rights.NewSelector(h.Accounts.commands, true)
	for _, rule := range append([]string{"allkeys"}, words...) {
		if rule != "allkeys" && !strings.HasPrefix(rule, "-") && !strings.HasPrefix(rule, "+") {
			rule = "+" + rule
		}
		if err := s.Apply(rule); err != nil {
			return fmt.Errorf("audit-commands: %s: %w", rule, err)
		}
	}
	chosen := rights.New([]*rights.Selector{s})
	a := &Audit{log: log, selected: make([]bool, len(h.Table.Names))}
	for _, e := range h.Table.All() {
		for _, e := range append(h.Table.Subs(e), e) {
			if e.ruleCommand != nil && !e.ruleCommand.Free { // logins are recorded by auditLogin
				denied, _ := chosen.Check(e.ruleCommand, &rights.Call{Args: [][]byte{[]byte(e.Name)}})
				a.selected[e.ID] = denied == rights.Allowed
			}
		}
	}
	h.audit = a
	return nil
}

// runAudited calls runMonitored and returns its result. If the command is selected for auditing, it records it with its
// outcome.
func (s *session) runAudited(e *Entry, args [][]byte) (done bool) {
	called := e
	if e.Container() && len(args) > 1 {
		if called = s.host.Table.Sub(e, args[1]); called == nil {
			return s.runMonitored(e, args) // replies that the subcommand is unknown
		}
	}
	if !s.host.audit.selected[called.ID] {
		return s.runMonitored(e, args)
	}
	r := &audit.Record{Event: "command", User: s.userName(), Client: s.id(), Addr: s.clientAddr(), Command: called.Name, DB: s.db}
	var names [][]byte
	if at, err := called.Row.KeyPositions(args, nil); err == nil {
		for _, i := range at {
			names = append(names, args[i])
		}
		r.Keys = audit.Names(names)
	}
	r.About = audit.Names(auditSubjects(called.Name, args))
	stat, unfinished, queues := s.loop.stats[called.ID], s.unfinished(), s.multi != nil
	if !s.runMonitored(e, args) {
		return false // recorded when it is retried
	}
	switch now := &s.loop.stats[called.ID]; {
	case now.Rejected > stat.Rejected:
		r.Outcome = "refused"
	case now.Failed > stat.Failed:
		r.Outcome = "failed"
	case queues:
		r.Outcome = "queued"
	case s.unfinished() > unfinished || s.waits.kind != nil:
		r.Outcome = "under way"
	default:
		r.Outcome = "done"
	}
	s.host.audit.log.Add(r)
	return true
}

// auditSubjects returns the directive or user names that a CONFIG or ACL command refers to. It never returns values.
func auditSubjects(name string, args [][]byte) (names [][]byte) {
	switch name {
	case "config|set", "ft.config|set":
		for i := 2; i < len(args); i += 2 {
			names = append(names, args[i])
		}
	case "config|get", "acl|deluser":
		return args[min(2, len(args)):]
	case "acl|setuser", "acl|getuser":
		return args[min(2, len(args)):min(3, len(args))]
	}
	return names
}

// auditLogin records a successful or failed login, if auditing is enabled. reason may explain a failure.
func (s *session) auditLogin(method loginMethod, name string, ok bool, reason string) {
	if a := s.host.audit; a != nil {
		r := &audit.Record{Event: "login", User: audit.Text(name), Client: s.id(), Addr: s.clientAddr(), Method: string(method),
			Outcome: "refused", Reason: reason}
		if ok {
			r.Outcome = "done"
		}
		a.log.Add(r)
	}
}
