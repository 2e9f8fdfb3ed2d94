package session

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
)

// A call that a local shard has refused is encoded again from its logged form.
func TestRefusedCallKeepsItsEffect(t *testing.T) {
	table := NewTable(func(string) (string, bool) { return "", false }, func() command.Thresholds { return command.Thresholds{} })
	h := &Host{Table: table}
	s := &session{loop: &Loop{host: h}, host: h}
	for line, want := range map[string]dispatch.Effect{
		"GET k":               dispatch.Read,
		"XINFO GROUPS k":      dispatch.Read,
		"XGROUP CREATE k g 0": dispatch.Logged,
	} {
		args := servertest.Args(strings.Fields(line)...)
		refused := &refusedCall{call: call{session: s, entry: table.Called(args)}, args: args}
		if got := refused.encode().Effect; got != want {
			t.Errorf("%s: got the effect %d, want %d", line, got, want)
		}
	}
}
