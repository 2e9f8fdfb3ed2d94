package session

import (
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

func TestLoggedCommandNames(t *testing.T) {
	table := NewTable(func(name string) (string, bool) { return "other", name == "get" }, nil)
	for sent, want := range map[string]string{"RESTORE-ASKING": "restore", "RESTORE": "RESTORE", "OTHER": "get", "SET": "SET"} {
		args := servertest.Args(sent, "key", "0", "payload")
		if got := string(table.loggedArgs(table.Find(args[0]), args)[0]); got != want {
			t.Errorf("%s is logged as %s, want %s", sent, got, want)
		}
	}
}

// A subcommand of a renamed command is logged under the command's original name.
func TestRenamedContainerIsLoggedUnderOriginalName(t *testing.T) {
	table := NewTable(func(name string) (string, bool) { return "xg", name == "xgroup" }, nil)
	args := servertest.Args("XG", "CREATE", "key", "group", "$")
	if got := string(table.loggedArgs(table.Called(args), args)[0]); got != "xgroup" {
		t.Errorf("XG CREATE is logged as %s, want xgroup", got)
	}
}
