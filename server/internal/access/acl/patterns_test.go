package acl

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/internal/test/long"
)

// TestPatternsAreBounded: a long pattern and a long name would take hours to compare. The verdict ends, and denies.
func TestPatternsAreBounded(t *testing.T) {
	long.Costly(t, "matches patterns up to the limit of their work")
	list := commands()
	get, rules := list[0], Rules{Commands: rights.NewTable(list)}
	u, err := rules.Apply(rules.New("u"), []string{"on", "+@all", "~*" + strings.Repeat("a", 30_000) + "b", "~*aab", "&*" + strings.Repeat("a", 30_000) + "b"})
	if err != nil {
		t.Fatal(err)
	}
	long, short := []byte(strings.Repeat("a", 1<<20)), []byte("aaaab")
	call := rights.Call{Args: [][]byte{[]byte("get"), long}, Keys: []rights.Key{{At: 1, Access: rights.Read}}}
	if denied, at := u.Rights.Check(get, &call); denied != rights.DeniedKey || at != 1 {
		t.Errorf("a long name is %d at %d", denied, at)
	}
	if u.Rights.MayHear(long, false) {
		t.Error("a long name is allowed")
	}
	call = rights.Call{Args: [][]byte{[]byte("get"), short}, Keys: []rights.Key{{At: 1, Access: rights.Read}}}
	if denied, _ := u.Rights.Check(get, &call); denied != rights.Allowed || call.Compared == 0 || call.Compared > 100 {
		t.Errorf("a short name is %d after %d comparisons", denied, call.Compared)
	}
}
