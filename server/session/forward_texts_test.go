package session

import (
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// A write adds a text that a read has asked for only while the room for that text is still reserved.
func TestStaleWantedTextsAreDropped(t *testing.T) {
	ts := start(t, "io-threads 1")
	c, sh := ts.dial(), ts.host.Node.Routing.Load().Sole
	c.Must("SET a 0", "+OK\r\n")
	stale, fresh := "return 1 --"+strings.Repeat("x", 500), "return 2 --"+strings.Repeat("x", 500)
	now := process.Uptime()
	ts.onLoop(func() {
		ts.host.loops[0].shardState(sh).wantedTexts = []wantedText{
			{args: servertest.Args("LARDER.KEEPTEXTS", stale, ""), plannedAt: now - time.Minute},
			{args: servertest.Args("LARDER.KEEPTEXTS", fresh, ""), plannedAt: now + time.Hour}, // however slowly the test runs
		}
	})
	c.Must("SET a 1", "+OK\r\n")
	for source, want := range map[string]bool{stale: false, fresh: true} {
		if got := sh.Engine.Keys().KeepsScript(script.ProgramOf([]byte(source)).Hash, 0); got != want {
			t.Errorf("the state has %.8q: %t, want %t", source, got, want)
		}
	}
}
