package accounts

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/access/audit"
	"github.com/larder-db/larder/server/internal/access/tokens"
)

var testCommands = []*rights.Command{{Name: "get", Categories: []string{"read"}}, {Name: "set", Categories: []string{"write"}}, {Name: "auth", Free: true}}

// newRegistry returns the registry of a node with the given command line.
func newRegistry(t *testing.T, args ...string) *Registry {
	t.Helper()
	c, _, err := config.Load(config.Options{Args: append([]string{"--dir", t.TempDir()}, args...), Memory: 1 << 30})
	if err != nil {
		t.Fatal(err)
	}
	return NewRegistry(c, rights.NewTable(testCommands), "", func() {})
}

// setUsers replaces the users by those with the given names and rules, which must be sorted.
func setUsers(t *testing.T, a *Registry, lines ...string) {
	t.Helper()
	users := &metadata.Users{Version: 1}
	if a.mu.users != nil {
		users.Version += a.mu.users.Version
	}
	for _, line := range lines {
		words := strings.Fields(line)
		u, err := a.Rules().Apply(a.Rules().New(words[0]), words[1:])
		if err != nil {
			t.Fatal(err)
		}
		users.List = append(users.List, metadata.User{Line: []byte(u.Name + " " + u.StoredRules()), Born: 1})
	}
	a.applyUsers(users)
}

// client is a Connection that has sent as many commands as its value.
type client uint64

func (client) ID() uint64                  { return 7 }
func (client) Addr() string                { return "127.0.0.1:1" }
func (client) Describe(line []byte) []byte { return append(line, "id=7\n"...) }
func (client) InTransaction() bool         { return false }
func (c client) Commands() uint64          { return uint64(c) }

func usageOf(a *Registry, name string) Usage {
	for _, u := range a.Usage() {
		if u.User.Name == name {
			return u
		}
	}
	return Usage{}
}

func TestFailedLoginChangesNothing(t *testing.T) {
	a := newRegistry(t, "--requirepass", "secret")
	setUsers(t, a, "ann on >a", "bob off >b")
	id := a.Connect(ThisMachine, nil)
	before := id
	for name, password := range map[string]string{"ann": "b", "bob": "b", "eve": ""} {
		if got := id.LogIn(client(0), name, []byte(password), "AUTH"); got != wrongPassword || id != before || !id.MustLogIn() {
			t.Errorf("the login of %s returned %q and left %+v, want an error and no change", name, got, id)
		}
	}
	if got := a.Denied[rights.DeniedLogin].Load(); got != 3 {
		t.Errorf("%d logins count as denied, want 3", got)
	}
	if got := id.LogIn(client(0), "ann", []byte("a"), "AUTH"); got != "" || id.MustLogIn() || id.UserName() != "ann" {
		t.Errorf("a valid login returned %q, and the user is %s", got, id.UserName())
	}
	if id.Reset(0); !id.MustLogIn() || !id.HasLoggedOut() {
		t.Error("Reset has not ended the login")
	}
}

func TestConnectionsAndCommandsCountForOneUser(t *testing.T) {
	a := newRegistry(t)
	setUsers(t, a, "ann on nopass max-connections=1")
	first, second := a.Connect(ThisMachine, nil), a.Connect(ThisMachine, nil)
	first.LogIn(client(2), "ann", nil, "AUTH")
	if got := second.LogIn(client(1), "ann", nil, "AUTH"); !strings.HasPrefix(got, "ERR max number of clients") || second.UserName() != "default" {
		t.Errorf("a login beyond the limit returned %q", got)
	}
	first.Leave(7, false)
	if got := second.LogIn(client(1), "ann", nil, "AUTH"); got != "" {
		t.Errorf("a login after the other client has left returned %q", got)
	}
	ann, anonymous := usageOf(a, "ann"), usageOf(a, "default")
	if ann.Connections != 1 || ann.Commands != 5 || ann.RejectedConnections != 1 || anonymous.Connections != 0 || anonymous.Commands != 3 {
		t.Errorf("the usage is %+v for ann, and %+v for the default user", ann, anonymous)
	}
}

func TestDelayedCommandReturnsItsPlace(t *testing.T) {
	a, clock := newRegistry(t), func() time.Duration { return time.Hour }
	setUsers(t, a, "default on nopass max-commands-per-second=1")
	for i := range 5 {
		id := a.Connect(ThisMachine, nil)
		_, delayed := id.TakeTurn(1, clock)
		if delayed != (i > 0) || delayed && (id.DelayIsOver(time.Hour) || !id.DelayIsOver(time.Hour+time.Second)) {
			t.Errorf("client %d: delayed = %v until %v, want one second for all but the first", i, delayed, id.delayedUntil)
		}
		id.Leave(0, delayed)
	}
}

func TestTokenLoginExpires(t *testing.T) {
	a, end := newRegistry(t), time.Unix(1000, 0)
	setUsers(t, a, "ann on")
	id := a.Connect(ThisMachine, nil)
	if errText, reason := id.LogInByToken(client(0), tokens.Identity{User: "ann"}, errors.New("bad signature"), "AUTH"); errText != wrongPassword || reason != "bad signature" {
		t.Errorf("an invalid token returned %q because of %q", errText, reason)
	}
	id.LogInByToken(client(0), tokens.Identity{User: "ann", Expires: end}, nil, "AUTH")
	var deadlines Deadlines
	deadlines.Note(end.Add(time.Hour))
	deadlines.Note(id.Deadline())
	if deadlines.TakeDue(end.Add(-1)) || !deadlines.TakeDue(end) || deadlines.Any() {
		t.Error("the deadline is not due exactly once, at the token's end")
	}
	id.Expire(end)
	if id.Reset(0); !id.HasExpired() || !id.Deadline().Equal(end.Add(expiredLoginGrace)) {
		t.Errorf("after Reset, expired = %v with the deadline %v; want the end of the grace period", id.HasExpired(), id.Deadline())
	}
}

func TestPeerStandsForItsClient(t *testing.T) {
	a := newRegistry(t, "--requirepass", "secret")
	id := a.Connect(Peer, nil)
	id.Introduce(RemoteUser{Name: "ann", Limits: "limits", Worker: true})
	id.Reset(3)
	if id.MustLogIn() || !id.User().Rights.Unlimited || id.UserName() != "ann" || id.ScriptLimits() != "limits" || !id.IsWorker() {
		t.Errorf("the peer's identity is %+v", id)
	}
}

func TestSharedLoginEndsWithItsPassword(t *testing.T) {
	a := newRegistry(t, "--requirepass", "secret")
	setUsers(t, a, "ann on >a")
	login := a.NewLogin()
	first := a.Connect(ThisMachine, login)
	first.LogIn(client(0), "ann", []byte("a"), "AUTH")
	if second := a.Connect(ThisMachine, login); second.UserName() != "ann" || login.User() == nil {
		t.Errorf("a second connection is %s, want ann", second.UserName())
	}
	if setUsers(t, a, "ann on >b"); login.User() != nil {
		t.Error("the login has outlived its password")
	}
}

func TestAuditRecordsLoginsAndSelectedCommands(t *testing.T) {
	a, path := newRegistry(t), filepath.Join(t.TempDir(), "audit.log")
	setUsers(t, a, "ann on")
	log, err := audit.Open(path, func(err error) { t.Error(err) })
	if err != nil {
		t.Fatal(err)
	}
	if err := a.EnableAudit(log, []string{"@all", "-get"}, testCommands); err != nil {
		t.Fatal(err)
	}
	if a.Audit.Selects(0) || !a.Audit.Selects(1) || a.Audit.Selects(2) {
		t.Errorf("the selection of GET, SET and AUTH is %v, want only SET", a.Audit.selected)
	}
	id := a.Connect(ThisMachine, nil)
	id.LogInByCertificate(client(0), []string{"eve", "ann"})
	args := [][]byte{[]byte("SET"), []byte("key"), []byte("hidden")}
	a.Audit.Record(client(0), AuditedCommand{Name: "set", Descriptor: command.Lookup(args[0]), Args: args, User: id.UserName(), Outcome: "done"})
	log.Close()
	text, err := os.ReadFile(path)
	if got := string(text); err != nil || !strings.Contains(got, `"method":"certificate"`) || !strings.Contains(got, `"keys":["key"]`) ||
		strings.Count(got, `"user":"ann"`) != 2 || strings.Contains(got, "hidden") {
		t.Errorf("the log has %s, %v; want ann's login and her key, without the value", text, err)
	}
}

func TestOtherLoginsCloseTheDefaultUserToOtherMachines(t *testing.T) {
	for _, args := range [][]string{nil, {"--aclfile", "users.acl"}, {"--tls-auth-clients-user", "CN"}} {
		a := newRegistry(t, args...)
		if id := a.Connect(ThisMachine, nil); id.MustLogIn() {
			t.Errorf("%q: a local client must log in", args)
		}
		id := a.Connect(OtherMachine, nil)
		refused := id.LogIn(client(0), "default", []byte("any"), "AUTH") != ""
		id.Reset(0)
		if want := args != nil; refused != want || id.MustLogIn() != want {
			t.Errorf("%q: AUTH is refused: %v, the client must log in: %v; want %v", args, refused, id.MustLogIn(), want)
		}
		a.applyUsers(&metadata.Users{Version: 1, List: []metadata.User{{Line: []byte("default on nopass +ping"), Born: 1}}})
		if id.MustLogIn() {
			t.Errorf("%q: a default user that is declared without a password is closed", args)
		}
	}
}
