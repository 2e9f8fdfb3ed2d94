package stalemap

import (
	"testing"

	"github.com/larder-db/larder/search/index"
	"github.com/larder-db/larder/server/internal/forwarding/gather"
)

func TestIterationsAtTheSamePosition(t *testing.T) {
	var scopes ScanScopes
	low, high := gather.SlotsWhere(func(slot int) bool { return slot < 100 }), gather.SlotsWhere(func(slot int) bool { return slot > 200 })
	const position = 1000
	first, second := scopes.Issue(position, low), scopes.Issue(position, high)
	if first != position || second >= first || scopes.Issue(position, high) != second {
		t.Fatalf("the cursors are %d and %d, want the position and one stable alias below it", first, second)
	}
	for cursor, scope := range map[uint64]*index.Slots{first: low, second: high} {
		if got := scopes.findLocked(cursor); got.position != position || *got.scope != *scope {
			t.Errorf("cursor %d resumes at %d, or with another scope", cursor, got.position)
		}
	}
	if scopes.Issue(1, low); scopes.Issue(1, high) != 1 || scopes.findLocked(1).scope != nil {
		t.Error("a position without room for an alias keeps the scope of one iteration")
	}
	for cursor := range uint64(2 * maxScanCursors) {
		scopes.Issue(2*position+cursor, low)
	}
	if scopes.findLocked(first).scope != nil {
		t.Error("old cursors are not forgotten")
	}
}
