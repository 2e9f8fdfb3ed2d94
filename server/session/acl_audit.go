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

// auditCommand records a request with its status, if its command is selected for auditing.
func (s *session) auditCommand(r *request, e *Entry, args [][]byte) {
	if !s.host.audit.selected[e.ID] {
		return
	}
	var keys [][]byte
	if at, err := e.Row.KeyPositions(args, nil); err == nil {
		for _, i := range at {
			keys = append(keys, args[i])
		}
	}
	s.host.audit.log.Add(&audit.Record{
		Event: "command", User: r.user.Name, Client: s.id(), Addr: s.clientAddr(), Command: e.Name, DB: r.db,
		Keys: audit.Names(keys), About: audit.Names(auditSubjects(e.Name, args)), Outcome: statusNames[r.status],
	})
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
