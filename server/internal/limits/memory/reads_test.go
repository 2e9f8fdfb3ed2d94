package memory

import (
	"testing"
	"time"

	"github.com/larder-db/larder/engine/store"
)

func TestWarningFollowsExtraReads(t *testing.T) {
	var w lookupWatch
	var total store.LookupCounts
	now := time.Unix(1e9, 0)
	for _, step := range []struct {
		name                string
		after               time.Duration
		lookups, extraReads int64
		warn                bool
	}{
		{"too few lookups", time.Second, 100, 100, false},
		{"few extra reads", time.Second, 100_000, 1000, false},
		{"many extra reads", time.Second, 100_000, 50_000, true},
		{"soon after a warning", time.Second, 100_000, 50_000, false},
		{"an idle node", warnInterval, 0, 0, false},
		{"the load returns", time.Second, 100_000, 50_000, true},
	} {
		now = now.Add(step.after)
		total.Direct, total.Reads, total.ExtraReads = total.Direct+step.lookups, total.Reads+step.lookups+step.extraReads, total.ExtraReads+step.extraReads
		if warn := w.add(total, now); warn != step.warn {
			t.Errorf("%s: got a warning: %t, want %t", step.name, warn, step.warn)
		} else if warn {
			w.warnedAt = now
		}
	}
	if reads := w.recent.reads / w.recent.direct; reads < 1.4 || reads > 1.5 || w.recent.isIterated() {
		t.Errorf("got %+v, want nearly 1.5 reads per lookup, and none through Pebble", w.recent)
	}
}
