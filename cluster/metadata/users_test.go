package metadata

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func lines(list ...string) (out [][]byte) {
	for _, l := range list {
		out = append(out, []byte(l))
	}
	return out
}

// formatUsers formats the version of the users, and each user with the version that created it.
func formatUsers(d Cluster) string {
	if d.Users == nil {
		return "none"
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%d:", d.Users.Version)
	for _, u := range d.Users.List {
		fmt.Fprintf(&b, " %s/%d", u.Line, u.Born)
	}
	return b.String()
}

// TestUserOpsCheckVersion checks that a change based on a stale version is refused, and that users survive a restore.
func TestUserOpsCheckVersion(t *testing.T) {
	node := func(i int) Node {
		return Node{ID: NodeID(fmt.Sprintf("%040x", i)), Client: "a:1", Peer: fmt.Sprintf("a:%d", i+1), FeatureLevel: 1, State: NodeUp}
	}
	d, err := Found(strings.Repeat("c", 40), 1, node(1), 1, 3)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		steps []Op
		want  string
	}{
		{[]Op{ChangeUsers{Set: lines("a on")}, ChangeUsers{Version: 1, Set: lines("a off", "b \xff")}}, "2: a off/1 b \xff/2"},
		{[]Op{ChangeUsers{Set: lines("a on")}, ChangeUsers{Version: 1, Remove: []string{"a"}}, ChangeUsers{Version: 2, Set: lines("a on")}}, "3: a on/3"},
		{[]Op{ChangeUsers{Set: lines("a on")}, ChangeUsers{Set: lines("b on")}}, "refused"},
		{[]Op{ChangeUsers{Set: lines("a " + strings.Repeat("x", maxUserText))}}, "refused"},
	} {
		now, got := d, ""
		for _, o := range c.steps {
			if now, err = o.Apply(now); errors.Is(err, ErrRefused) {
				got = "refused"
			} else if err != nil {
				t.Fatal(err)
			}
		}
		if got == "" {
			text, err := now.Encode()
			if err == nil {
				now, err = Decode(text)
			}
			if err != nil {
				t.Fatalf("%+v: %v", c.steps, err)
			}
			got = formatUsers(now)
		}
		if got != c.want {
			t.Errorf("%+v: %q, want %q", c.steps, got, c.want)
		}
	}
	kept, err := ChangeUsers{Set: lines("a on")}.Apply(d)
	if err == nil {
		kept, err = Restored(kept, strings.Repeat("d", 40), node(3))
	}
	if err != nil || formatUsers(kept) != "1: a on/1" {
		t.Errorf("a restored cluster has the users %q, %v", formatUsers(kept), err)
	}
}
