package metadata

import (
	"bytes"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

func mustEncode(t testing.TB, d Cluster) []byte {
	t.Helper()
	text, err := d.Encode()
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// TestIncrementalValidationOfUsers checks that a list that may be unsorted gets the same verdict after any valid one.
func TestIncrementalValidationOfUsers(t *testing.T) {
	user := rapid.Map(rapid.StringMatching("[a-f] (on|off)"), func(line string) User { return User{Line: []byte(line)} })
	byName := func(a, b User) int { return bytes.Compare(nameOf(a.Line), nameOf(b.Line)) }
	rapid.Check(t, func(t *rapid.T) {
		valid := rapid.SliceOfDistinct(user, func(u User) string { return userName(u.Line) }).Draw(t, "valid")
		slices.SortFunc(valid, byName)
		from := rapid.IntRange(0, len(valid)).Draw(t, "from")
		to := rapid.IntRange(0, len(valid)).Draw(t, "to")
		users := slices.Concat(valid[:from], rapid.SliceOfN(user, 0, 2).Draw(t, "added"), valid[to:])
		want := 0
		for i := 1; i < len(users); i++ {
			if byName(users[i-1], users[i]) >= 0 {
				want++
			}
		}
		var f Problems
		if validateUsers(&f, users, valid); len(f) != want {
			t.Errorf("got the problems %v, want %d", f, want)
		}
	})
}
