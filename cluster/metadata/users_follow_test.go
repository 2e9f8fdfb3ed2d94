package metadata

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

// TestStandbyMergesSourceUsersWithItsOwn checks that the source's users take precedence over local ones, and cannot be removed before
// promotion.
func TestStandbyMergesSourceUsersWithItsOwn(t *testing.T) {
	lines := func(text string) (list [][]byte) {
		for line := range strings.SplitSeq(text, ",") {
			list = append(list, []byte(line))
		}
		return list
	}
	d := oneNodeCluster(t, 1, 1)
	d.Source = strings.Repeat("c", 40)
	for _, step := range []struct {
		op   Op
		want string
	}{
		{FollowUsers{lines("a on,b on")}, "[a on b on]"},
		{ChangeUsers{Version: 1, Set: lines("c own,d own")}, "[a on b on c own d own]"},
		{FollowUsers{lines("b off,c on")}, "[b off c on d own]"},
	} {
		if d = mustApply(t, d, step.op); fmt.Sprintf("%s", d.Users.Lines()) != step.want {
			t.Fatalf("after %T: %s, want %s", step.op, d.Users.Lines(), step.want)
		}
	}
	if same := mustApply(t, d, FollowUsers{lines("b off,c on")}); same.Version != d.Version {
		t.Error("unchanged users created a new version")
	}
	remove := ChangeUsers{Version: d.Users.Version, Remove: []string{"b"}}
	if _, err := remove.Apply(d); !errors.Is(err, ErrRefused) {
		t.Errorf("removing a user of the source: %v", err)
	}
	mustApply(t, mustApply(t, d, Promote{}), remove)
}

func TestStandbyDropsAUserWhoseNameIsNotUTF8(t *testing.T) {
	d := oneNodeCluster(t, 1, 1)
	d.Source = strings.Repeat("c", 40)
	d, err := Decode(mustEncode(t, mustApply(t, d, FollowUsers{lines("a on", "j\xf6rg on")})))
	if err != nil {
		t.Fatal(err)
	}
	if got := mustApply(t, d, FollowUsers{lines("a on")}).Users.Lines(); len(got) != 1 {
		t.Errorf("the standby has the users %q, want only a", got)
	}
}
