package session

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// The parser reuses the memory of arguments, so key positions must not carry over from one command to the next.
func TestKeyPositionsAreRecomputedPerCommand(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c := x.dial()
	for range 3 {
		c.Must("MGET b b", "*2\r\n$-1\r\n$-1\r\n")
		c.Send(servertest.Pipeline("MGET b b a\nMGET b b"))
		if got := c.Reply(); !strings.HasPrefix(got, "-CROSSSLOT ") {
			t.Errorf("keys of two slots: got %q, want CROSSSLOT", got)
		}
		c.Want("*2\r\n$-1\r\n$-1\r\n")
	}
}
