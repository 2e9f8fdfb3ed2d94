package status

import (
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
)

func TestUpgradeReport(t *testing.T) {
	nodes := []metadata.Node{clustertest.NodeOfRelease(1, "1.0.0"), clustertest.NodeOfRelease(2, "1.0.0")}
	for _, c := range []struct {
		other   *UpgradeWindow
		summary string
		seconds int64 // -1 if there is no automatic finalization
	}{
		{nil, "does not answer", -1},
		{&UpgradeWindow{Level: metadata.MinLevel}, "runs an earlier release", -1}, // which the metadata does not show yet
		{&UpgradeWindow{Level: engine.FeatureLevel, Remaining: -1}, "To finalize it", -1},
		{&UpgradeWindow{Level: engine.FeatureLevel, Remaining: time.Millisecond}, "in 1s", 1},
		{&UpgradeWindow{Level: engine.FeatureLevel}, "in 0s", 0},
	} {
		r := NewUpgradeReport(metadata.MinLevel, engine.FeatureLevel, nodes, []*UpgradeWindow{c.other, {Level: engine.FeatureLevel}})
		seconds := int64(-1)
		if r.SecondsLeft != nil {
			seconds = *r.SecondsLeft
		}
		if seconds != c.seconds || !strings.Contains(r.Summary, c.summary) {
			t.Errorf("with %+v: got %d s and %q, want %d s and %q", c.other, seconds, r.Summary, c.seconds, c.summary)
		}
	}
}
