package session

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/server/internal/access/acl"
)

func startWithUsers(t *testing.T) *testServer {
	t.Helper()
	ts := start(t)
	if err := ts.host.StartUsers(t.Context()); err != nil {
		t.Fatal(err)
	}
	return ts
}

// A change of users first picks up the changes of other nodes. These disconnect deleted users even if the change itself fails.
func TestFailedUserChangeDisconnectsDeletedUsers(t *testing.T) {
	ts := startWithUsers(t)
	err := ts.host.Users.Change(t.Context(), ts.host.Accounts.List, func(users []*acl.User) ([]*acl.User, error) {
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
			done = Client{s}.LogIn([]byte("bob"), nil, []byte("AUTH"))
		}
		return done
	}
	Ask(ts.host, logIn)
	_, err = ts.host.Node.Member.ChangeUsers(context.Background(), func(*metadata.Users) (*metadata.ChangeUsers, error) {
		return &metadata.ChangeUsers{Remove: []string{"bob"}}, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	errInjected := errors.New("injected error")
	if err := ts.host.Users.Change(t.Context(), ts.host.Accounts.List, func([]*acl.User) ([]*acl.User, error) { return nil, errInjected }); !errors.Is(err, errInjected) {
		t.Errorf("changeUsers returned %v, want the injected error", err)
	}
	c.WantEnd()
}

// TestChangeOfOneUserCopiesNoOthers counts the memory that a change allocates, from the session through the log and back. Only
// the lists of users are copied, with about 90 bytes per user. One copy of the encoded metadata would add 180.
func TestChangeOfOneUserCopiesNoOthers(t *testing.T) {
	const few, many, maxBytesPerUser = 200, 2000, 200
	h := startWithUsers(t).host
	user := func(name string) *acl.User {
		u, err := h.Rules().Apply(h.Rules().New(name), []string{"on", ">" + name, "~" + name + ":*", "+@all"})
		if err != nil {
			t.Fatal(err)
		}
		return u
	}
	replace := func(list func() []*acl.User, users ...*acl.User) {
		if err := h.Users.Change(t.Context(), list, func([]*acl.User) ([]*acl.User, error) { return users, nil }); err != nil {
			t.Fatal(err)
		}
	}
	allocated := func(count int) int {
		var users []*acl.User
		for i := range count {
			users = append(users, user(fmt.Sprint("tenant", i)))
		}
		replace(h.Accounts.List, users...)
		named := func() []*acl.User { return h.Accounts.ListNamed([]string{"tenant1x"}) }
		least := [2]int{math.MaxInt, math.MaxInt} // on a busy machine, most changes coincide with a checkpoint
		for range 40 {
			for i, users := range [][]*acl.User{{user("tenant1x")}, nil} {
				var before, after runtime.MemStats
				runtime.ReadMemStats(&before)
				replace(named, users...)
				runtime.ReadMemStats(&after)
				least[i] = min(least[i], int(after.TotalAlloc-before.TotalAlloc))
			}
		}
		if got := h.Accounts.Len(); got != count+1 {
			t.Fatalf("there are %d users, want %d", got, count+1)
		}
		return (least[0] + least[1]) / 2
	}
	base := allocated(few)
	if perUser := (allocated(many) - base) / (many - few); perUser > maxBytesPerUser {
		t.Errorf("a change allocates %d bytes for each other user, want at most %d", perUser, maxBytesPerUser)
	}
}
