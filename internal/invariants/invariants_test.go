package invariants

import (
	"slices"
	"testing"
)

func TestCheckFailsOnlyIfEnabled(t *testing.T) {
	var got, want []string
	original := fail
	defer func() { fail = original }()
	fail = func(message string) { got = append(got, message) }

	Check(true, "holds")
	Check(false, "violated")
	if Enabled {
		want = []string{"violated"}
	}
	if !slices.Equal(got, want) {
		t.Errorf("failures = %q, want %q", got, want)
	}
}
