package accounts

import (
	"context"
	"log/slog"
	"slices"
	"testing"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/config"
)

// metadata is a Cluster of one node.
type metadata struct {
	Cluster // the methods for the start of a node are not needed
	users   *cluster.Users
	spread  int
}

func (*metadata) ClusterID() string                                     { return "cluster" }
func (*metadata) View() *cluster.View                                   { return nil }
func (m *metadata) LatestUsers(context.Context) (*cluster.Users, error) { return m.users, nil }
func (m *metadata) SpreadUsers(context.Context)                         { m.spread++ }

func (m *metadata) ChangeUsers(_ context.Context, change func(*cluster.Users) (*cluster.ChangeUsers, error)) (*cluster.Users, error) {
	o, err := change(m.users)
	if o == nil {
		return m.users, err
	}
	list := slices.Clone(m.users.List)
	for _, line := range o.Set {
		list = slices.DeleteFunc(list, func(u cluster.User) bool { return storedName(u) == storedName(cluster.User{Line: line}) })
		list = append(list, cluster.User{Line: line, Born: 1})
	}
	list = slices.DeleteFunc(list, func(u cluster.User) bool { return slices.Contains(o.Remove, storedName(u)) })
	slices.SortFunc(list, func(a, b cluster.User) int { return slices.Compare(a.Line, b.Line) })
	m.users = &cluster.Users{Version: m.users.Version + 1, List: list}
	return m.users, nil
}

func newManager(t *testing.T, args ...string) (*Manager, *metadata) {
	meta := &metadata{users: &cluster.Users{Version: 1}}
	return &Manager{Accounts: newRegistry(t, args...), Cluster: meta, Log: slog.New(slog.DiscardHandler), Enforce: func() {}}, meta
}

func TestUnchangedFileDoesNotUndoLaterChanges(t *testing.T) {
	m, meta := newManager(t)
	apply := func(text string) {
		t.Helper()
		if _, err := m.applyACLFile(t.Context(), text); err != nil {
			t.Fatal(err)
		}
	}
	const file = "user default on >secret\nuser ann on >a\n"
	apply(file)
	list := func() []*acl.User { return m.Accounts.ListNamed([]string{"ann"}) }
	if err := m.Change(t.Context(), list, func([]*acl.User) ([]*acl.User, error) { return nil, nil }); err != nil {
		t.Fatal(err)
	}
	if apply(file); m.Accounts.Find("ann") != nil || meta.spread != 2 {
		t.Errorf("after %d changes, ann is %v; want two changes, and ann deleted", meta.spread, m.Accounts.Find("ann"))
	}
	if apply("user bob on >b\n"); m.Accounts.Find("bob") == nil || m.Accounts.Default().Open() {
		t.Error("a file without the default user was not applied, or has removed that user's password")
	}
}

func TestRequirepassChangesAStoredDefaultUser(t *testing.T) {
	m, meta := newManager(t)
	if _, err := m.applyACLFile(t.Context(), "user default on >old\n"); err != nil {
		t.Fatal(err)
	}
	if err := m.SetConfig([]config.Pair{{Name: "requirepass", Value: "new"}}, true); err != nil {
		t.Fatal(err)
	}
	if u := m.Accounts.Default(); !u.MayLogIn([]byte("new")) || u.MayLogIn([]byte("old")) || meta.spread != 2 {
		t.Errorf("after %d changes the default user is %v, want only the new password", meta.spread, u)
	}
}
