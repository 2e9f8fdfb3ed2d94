package accounts

import (
	"slices"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
)

func TestRateSchedule(t *testing.T) {
	const rate = 200
	var u accountUsage
	for _, begin := range []time.Duration{0, time.Hour} { // an idle hour earns no more than one burst
		now, commands := begin, 0
		for ; now < begin+10*time.Second; commands++ {
			delay := u.reserve(now, rate)
			if (delay == 0) != (commands < rate) {
				t.Fatalf("command %d is delayed by %v", commands, delay)
			}
			now += delay
		}
		if commands != 11*rate {
			t.Errorf("%d commands ran in 10 s, want %d", commands, 11*rate)
		}
	}
}

func TestAccountsFollowTheMetadata(t *testing.T) {
	t.Parallel()
	a := newRegistry(t, "--requirepass", "secret")
	version := uint64(0)
	apply := func(want []string, users ...metadata.User) {
		t.Helper()
		version++
		a.applyUsers(&metadata.Users{Version: version, List: users})
		var got []string
		for _, u := range a.List() {
			got = append(got, u.Name)
		}
		if !slices.Equal(got, want) || a.Len() != len(want) {
			t.Fatalf("version %d: the %d users are %q, want %q", version, a.Len(), got, want)
		}
	}
	user := func(line string, born uint64) metadata.User { return metadata.User{Line: []byte(line), Born: born} }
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
