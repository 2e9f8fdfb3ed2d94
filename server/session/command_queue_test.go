package session

import (
	"testing"

	"github.com/larder-db/larder/engine/command"
)

func tableWithRenamedGet() *Table {
	renames := func(name string) (string, bool) { return "fetch", name == "get" }
	return NewTable(renames, func() command.Thresholds { return command.Thresholds{} })
}

func TestFindersDoNotShareResults(t *testing.T) {
	table := tableWithRenamedGet()
	var all commandFinders
	for range 2 { // the second round uses what the finders remember
		for _, c := range []struct {
			port   PortKind
			isPeer bool
			name   string
			found  bool
		}{
			{MainPort, false, "FETCH", true}, {SentinelPort, false, "FETCH", false}, {MainPort, true, "GET", true}, {PrimaryPort, false, "GET", false},
		} {
			if e := all.of(table, c.port, c.isPeer).find([]byte(c.name)); (e != nil) != c.found {
				t.Errorf("%+v: got %v", c, e)
			}
		}
	}
}

func TestPostponedCommandsOwnTheirArguments(t *testing.T) {
	var q commandQueue
	args := [][]byte{[]byte("a")}
	q.postpone(nil, args)
	args[0][0] = 'b' // as the parser does
	q.postpone(nil, args)
	if got := string(q.takePending().args[0]) + string(q.takePending().args[0]); got != "ab" || q.pendingCommands != nil {
		t.Errorf("got the commands %q and the rest %v, want a, b and nil", got, q.pendingCommands)
	}
}
