package node

import (
	"testing"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
)

func TestOnlyAStopAfterARefusalDoublesIt(t *testing.T) {
	var list []refusedScript
	for _, c := range []struct {
		name             string
		digest           uint64
		index, lastIndex uint64
		now, want        time.Duration
	}{
		{"the first stop", 1, 10, 12, 0, minRefusal},
		{"a slow call that was logged already", 1, 12, 12, time.Minute, minRefusal},
		{"a call that was in flight", 1, 13, 13, time.Minute + time.Second, minRefusal},
		{"other arguments", 2, 14, 14, 2 * time.Minute, minRefusal},
		{"a call after the refusal", 1, 15, 15, 2 * time.Minute, 2 * minRefusal},
	} {
		stop := scriptStop{index: c.index, lastIndex: c.lastIndex, now: c.now}
		stop.ScriptCall = keyspace.ScriptCall{Name: "script", Digest: c.digest}
		list = recordStop(list, stop, new(config.Values))
		if got := list[len(list)-1].until - c.now; got != c.want {
			t.Errorf("%s: the call is refused for %v, want %v", c.name, got, c.want)
		}
	}
}
