package accounts

import (
	"fmt"
	"strings"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/internal/access/acl"
	"github.com/larder-db/larder/server/internal/access/audit"
)

// RecordDenial counts the denial of a client's command or login, and adds it to ACL LOG.
func (a *Registry) RecordDenial(c Connection, denied rights.Denial, object, user string) {
	context := "toplevel"
	if c.InTransaction() {
		context = "multi"
	}
	a.recordDenial(c, denied, context, object, user)
}

// RecordScriptDenial is RecordDenial for a command that a script has called.
func (a *Registry) RecordScriptDenial(c Connection, denied rights.Denial, object, user string) {
	a.recordDenial(c, denied, "lua", object, user)
}

func (a *Registry) recordDenial(c Connection, denied rights.Denial, context, object, user string) {
	if denied == rights.DeniedDatabase {
		a.DeniedDatabase.Add(1)
	} else {
		a.Denied[denied].Add(1)
	}
	a.addToLog(c, acl.Reason(denied), context, object, user)
}

func (a *Registry) addToLog(c Connection, reason, context, object, user string) {
	client := strings.TrimSuffix(string(c.Describe(nil)), "\n")
	entry := acl.Entry{Reason: reason, Context: context, Object: object, User: user, Client: client, At: time.Now()}
	a.Log.Add(entry, a.config.Load().ACLLogMaxLen)
}

// Audit is the audit log together with the selection of commands that it records.
type Audit struct {
	log      *audit.Log
	selected []bool // indexed by the IDs of commands
}

// EnableAudit starts to record all logins, and the commands that words select. The words use the syntax of ACL rules, except that a
// name without a sign adds the command. byID has the commands that clients can call, and nil for other IDs.
func (a *Registry) EnableAudit(log *audit.Log, words []string, byID []*rights.Command) error {
	s := rights.NewSelector(a.commands, true)
	for _, rule := range append([]string{"allkeys"}, words...) {
		if rule != "allkeys" && !strings.HasPrefix(rule, "-") && !strings.HasPrefix(rule, "+") {
			rule = "+" + rule
		}
		if err := s.Apply(rule); err != nil {
			return fmt.Errorf("audit-commands: %s: %w", rule, err)
		}
	}
	chosen := rights.New([]*rights.Selector{s})
	a.Audit = &Audit{log: log, selected: make([]bool, len(byID))}
	for id, c := range byID {
		if c != nil && !c.Free { // logins have records of their own
			denied, _ := chosen.Check(c, &rights.Call{Args: [][]byte{[]byte(c.Name)}})
			a.Audit.selected[id] = denied == rights.Allowed
		}
	}
	return nil
}

// Selects reports whether the command with an ID is recorded.
func (a *Audit) Selects(id int) bool { return a.selected[id] }

// AuditedCommand is a command as the client has sent it.
type AuditedCommand struct {
	Name       string
	Descriptor *command.Command
	Args       [][]byte
	User       string
	DB         int
	Outcome    string
}

// Record records a command with its keys, and without its values.
func (a *Audit) Record(c Connection, x AuditedCommand) {
	var keys [][]byte
	if at, err := x.Descriptor.KeyPositions(x.Args, nil); err == nil {
		for _, i := range at {
			keys = append(keys, x.Args[i])
		}
	}
	a.log.Add(&audit.Record{
		Event: "command", User: x.User, Client: c.ID(), Addr: c.Addr(), Command: x.Name, DB: x.DB,
		Keys: audit.Names(keys), About: audit.Names(auditSubjects(x.Name, x.Args)), Outcome: x.Outcome,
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

// login records a successful or failed login. reason may explain a failure. a may be nil.
func (a *Audit) login(c Connection, method loginMethod, name string, ok bool, reason string) {
	if a == nil {
		return
	}
	r := &audit.Record{Event: "login", User: audit.Text(name), Client: c.ID(), Addr: c.Addr(), Method: string(method), Outcome: "refused", Reason: reason}
	if ok {
		r.Outcome = "done"
	}
	a.log.Add(r)
}
