package standby

import (
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/server/config"
)

func TestStandbyKeepsItsOwnPassword(t *testing.T) {
	const plain, restricted = "default on #ab #cd ~* &* +@all #cd", "default on #ab ~* &* +@all -keys"
	stored := []metadata.User{{Line: []byte("default on #ef ~* &* +@all")}}
	for _, c := range []struct {
		source, password string
		own              *metadata.Users
		follows          bool
	}{
		{source: plain, follows: true},
		{source: plain, password: "own"},
		{source: plain, own: &metadata.Users{List: stored}},
		{source: plain, own: &metadata.Users{List: stored, Followed: []string{"default"}}, follows: true},
		{source: restricted, password: "own", follows: true},
	} {
		lines := UsersToFollow([][]byte{[]byte(c.source)}, &config.Values{RequirePass: c.password}, c.own)
		if got := len(lines) == 1; got != c.follows {
			t.Errorf("%+v: the standby follows the default user: %v", c, got)
		}
	}
}
