package session

import (
	"context"
	"errors"
	"testing"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/server/acl"
)

// A change of users first picks up the changes of other nodes. These disconnect deleted users even if the change itself fails.
func TestFailedUserChangeDisconnectsDeletedUsers(t *testing.T) {
	ts := start(t)
	err := ts.host.changeUsers(t.Context(), func(users []*acl.User) ([]*acl.User, error) {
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
	if err := ts.host.changeUsers(t.Context(), func([]*acl.User) ([]*acl.User, error) { return nil, errInjected }); !errors.Is(err, errInjected) {
		t.Errorf("changeUsers returned %v, want the injected error", err)
	}
	c.WantEnd()
}
