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

// TestUserOpsCheckVersionAndSeedOnce checks that a change based on a stale version is refused, that one node's files do not replace
// the users of a larger cluster, and that users survive a restore.
func TestUserOpsCheckVersionAndSeedOnce(t *testing.T) {
	node := func(i int) Node {
		return Node{ID: NodeID(fmt.Sprintf("%040x", i)), Client: "a:1", Peer: fmt.Sprintf("a:%d", i+1), FeatureLevel: 1, State: NodeUp}
	}
	d, err := Found(strings.Repeat("c", 40), 1, node(1), 1, 3)
	if err != nil {
		t.Fatal(err)
	}
	two := d.Clone()
	two.Nodes = append(two.Nodes, node(2))
	seed := func(files bool, list ...string) Op {
		return SeedUsers{Node: node(1).ID, Users: lines(list...), Files: files}
	}
	for _, c := range []struct {
		from  *Cluster
		steps []Op
		want  string
	}{
		{&d, []Op{seed(false)}, "none"},
		{&d, []Op{seed(true, "b on", "a off")}, "1: a off/1 b on/1"},
		{&d, []Op{seed(true, "a on"), seed(true, "a on", "b on")}, "2: a on/1 b on/2"},
		{&d, []Op{seed(true, "a on"), seed(false)}, "2:"},
		{&d, []Op{seed(true)}, "1:"},
		{&d, []Op{ChangeUsers{Set: lines("a on")}, seed(false)}, "1: a on/1"},
		{&d, []Op{ChangeUsers{Set: lines("a on")}, ChangeUsers{Version: 1, Set: lines("a off", "b \xff")}}, "2: a off/1 b \xff/2"},
		{&d, []Op{ChangeUsers{Set: lines("a on")}, ChangeUsers{Version: 1, Remove: []string{"a"}}, ChangeUsers{Version: 2, Set: lines("a on")}}, "3: a on/3"},
		{&d, []Op{ChangeUsers{Set: lines("a on")}, ChangeUsers{Set: lines("b on")}}, "refused"},
		{&d, []Op{ChangeUsers{Set: lines("a " + strings.Repeat("x", maxUserText))}}, "refused"},
		{&two, []Op{seed(true, "a on")}, "1: a on/1"},
		{&two, []Op{seed(true, "a on"), seed(true, "b on")}, "1: a on/1"},
	} {
		now, got := *c.from, ""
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
