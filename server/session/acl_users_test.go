package session

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"slices"
	"testing"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/acl"
)

// A change of users first picks up the changes of other nodes. These disconnect deleted users even if the change itself fails.
func TestFailedUserChangeDisconnectsDeletedUsers(t *testing.T) {
	ts := start(t)
	err := ts.host.changeUsers(t.Context(), ts.host.Accounts.List, func(users []*acl.User) ([]*acl.User, error) {
		bob, err := ts.host.Rules().Apply(ts.host.Rules().New("bob"), []string{"on", "nopass", "+@all"})
		return append([]*acl.User{bob}, users...), err
	})
	if err != nil {
		t.Fatal(err)
	}
	c := ts.dial()
	c.Must("GET a", "$-1\r\n")
	logIn := func(l *Loop) (done bool) {
		for _, s := range l.sessions {
			done = s.logIn("bob", nil, "AUTH") == ""
		}
		return done
	}
	Ask(ts.host, logIn)
	_, err = ts.host.Node.Member.ChangeUsers(context.Background(), func(*cluster.Users) (*cluster.ChangeUsers, error) {
		return &cluster.ChangeUsers{Remove: []string{"bob"}}, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	errInjected := errors.New("injected error")
	if err := ts.host.changeUsers(t.Context(), ts.host.Accounts.List, func([]*acl.User) ([]*acl.User, error) { return nil, errInjected }); !errors.Is(err, errInjected) {
		t.Errorf("changeUsers returned %v, want the injected error", err)
	}
	c.WantEnd()
}

// TestChangeOfOneUserCopiesNoOthers counts the memory that a change allocates, from the session through the log and back. Only
// the lists of users are copied, with about 90 bytes per user. One copy of the encoded metadata would add 180.
func TestChangeOfOneUserCopiesNoOthers(t *testing.T) {
	const few, many, maxBytesPerUser = 200, 2000, 200
	h := start(t).host
	user := func(name string) *acl.User {
		u, err := h.Rules().Apply(h.Rules().New(name), []string{"on", ">" + name, "~" + name + ":*", "+@all"})
		if err != nil {
			t.Fatal(err)
		}
		return u
	}
	replace := func(list func() []*acl.User, users ...*acl.User) {
		if err := h.changeUsers(t.Context(), list, func([]*acl.User) ([]*acl.User, error) { return users, nil }); err != nil {
			t.Fatal(err)
		}
	}
	allocated := func(count int) int {
		var users []*acl.User
		for i := range count {
			users = append(users, user(fmt.Sprint("tenant", i)))
		}
		replace(h.Accounts.List, users...)
		named := func() []*acl.User { return h.Accounts.listNamed([]string{"tenant1x"}) }
		least := math.MaxInt // some rounds include a checkpoint
		for range 20 {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			replace(named, user("tenant1x"))
			replace(named)
			runtime.ReadMemStats(&after)
			least = min(least, int(after.TotalAlloc-before.TotalAlloc)/2)
		}
		if got := h.Accounts.Len(); got != count+1 {
			t.Fatalf("there are %d users, want %d", got, count+1)
		}
		return least
	}
	base := allocated(few)
	if perUser := (allocated(many) - base) / (many - few); perUser > maxBytesPerUser {
		t.Errorf("a change allocates %d bytes for each other user, want at most %d", perUser, maxBytesPerUser)
	}
}

func TestAccountsFollowTheMetadata(t *testing.T) {
	t.Parallel()
	table := NewTable(func(string) (string, bool) { return "", false }, func() command.Thresholds { return command.Thresholds{} })
	a := newAccounts(table, passwords{current: "secret"})
	version := uint64(0)
	apply := func(want []string, users ...cluster.User) {
		t.Helper()
		version++
		a.applyUsers(&cluster.Users{Version: version, List: users})
		var got []string
		for _, u := range a.List() {
			got = append(got, u.Name)
		}
		if !slices.Equal(got, want) || a.Len() != len(want) {
			t.Fatalf("version %d: the %d users are %q, want %q", version, a.Len(), got, want)
		}
	}
	user := func(line string, born uint64) cluster.User { return cluster.User{Line: []byte(line), Born: born} }
	apply([]string{"ann", "bob", "default", "eve", "joe"}, user("ann on", 1), user("bob on", 1), user("eve on", 1), user("joe on", 1))
	ann, bob, eve, joe := a.account("ann"), a.account("bob"), a.account("eve"), a.account("joe")
	apply([]string{"ann", "bob", "default", "eve"}, user("ann on", 1), user("bob off", 1), user("default on nopass", 2), user("eve on", 2))
	if a.account("ann") != ann || a.account("bob") != bob || bob.User().IsOn() || bob.deleted.Load() || !a.Default().Open() {
		t.Error("a kept or changed user has lost its account, or has its old rules")
	}
	if a.account("eve") == eve || !eve.deleted.Load() || a.account("joe") != nil || !joe.deleted.Load() {
		t.Error("a recreated or removed user has kept its account")
	}
	apply([]string{"default"})
	if a.Default().Open() || a.defaultAccount.deleted.Load() {
		t.Error("the default user does not follow requirepass again")
	}
}
