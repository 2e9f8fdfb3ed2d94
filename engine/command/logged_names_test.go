package command

import (
	"bytes"
	"testing"
)

// A database number that older releases rejected is rejected again on replay. A command that names a database which they did not have is
// logged under a name that they do not know.
func TestLoggedDatabases(t *testing.T) {
	for _, x := range []struct{ command, limited, logged string }{
		{"MOVE a 15", "MOVE a 15", "MOVE a 15"},
		{"move a 16", "move a 16", "LARDER.MOVE a 16"},
		{"MOVE a 40", "MOVE a 2147483647", "MOVE a 2147483647"},
		{"MOVE a 4000", "MOVE a 4000", "MOVE a 4000"},
		{"MOVE a x", "MOVE a x", "MOVE a x"},
		{"SWAPDB 1 39", "SWAPDB 1 39", "LARDER.SWAPDB 1 39"},
		{"COPY DB 20 REPLACE", "COPY DB 20 REPLACE", "COPY DB 20 REPLACE"},
		{"COPY a b db 20 DB 50", "COPY a b db 20 DB 2147483647", "LARDER.COPY a b db 20 DB 2147483647"},
	} {
		args := bytes.Fields([]byte(x.command))
		desc := Lookup(args[0])
		args = desc.LimitDatabases(args, 40)
		if got := string(bytes.Join(args, []byte(" "))); got != x.limited {
			t.Errorf("%s with 40 databases: %s, want %s", x.command, got, x.limited)
		}
		args = desc.Logged(args)
		if got := string(bytes.Join(args, []byte(" "))); got != x.logged {
			t.Errorf("%s in the log: %s, want %s", x.command, got, x.logged)
		}
		if back := Unlogged(args); Lookup(back[0]) != desc {
			t.Errorf("%s is unlogged as %s", x.command, back[0])
		}
	}
}
