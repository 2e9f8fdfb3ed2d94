package session

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/server/internal/forwarding/gather"
	"github.com/larder-db/larder/server/servertest"
)

func TestScanFailsIfItCannotCoverALostShard(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c := x.dial()
	c.Must("SET b 1", "+OK\r\n") // the first shard's
	c.Must("SET a 1", "+OK\r\n") // the second's
	cursor := servertest.Elements(c.Do("SCAN", "0", "COUNT", "1000"))[0]
	x.host.Node.SetRouting(x.routes().Without(x.shards[1]))
	if got := c.Do("SCAN", cursor); !strings.HasPrefix(got, "-"+scanInterrupted) {
		t.Errorf("an iteration that began with both shards continues with %q", got)
	}
	c.Must("SCAN 0 COUNT 1000", "*2\r\n$1\r\n0\r\n*1\r\n$1\r\nb\r\n")
	x.route()
	c.Must("SCAN "+cursor+" COUNT 1000", "*2\r\n$1\r\n0\r\n*1\r\n$1\r\na\r\n")
}

func TestIterationsThatShareACursor(t *testing.T) {
	var scopes scanScopes
	low, high := gather.SlotsWhere(func(slot int) bool { return slot < 100 }), gather.SlotsWhere(func(slot int) bool { return slot > 200 })
	scopes.issue(1, low, 0)
	scopes.issue(1, high, 0)
	for range 3 { // the last call repeats a request
		if s := scopes.resume(1); !s.Has(0) || !s.Has(300) || s.Has(150) {
			t.Fatal("two waiting iterations do not get the union of their scopes")
		}
	}
	if scopes.issue(1, high, 0); scopes.resume(1).Has(0) {
		t.Error("an iteration inherits the scope of one that has continued")
	}
	scopes.issue(2, low, 0)
	if scopes.issue(2, high, scanCursorShare); scopes.resume(2).Has(0) {
		t.Error("an iteration inherits the scope of one that was abandoned")
	}
	for cursor := range uint64(2 * maxScanCursors) {
		scopes.issue(3+cursor, low, 0)
	}
	if scopes.resume(1) != nil {
		t.Error("old cursors are not forgotten")
	}
}
