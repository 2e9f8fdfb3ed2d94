package cluster

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/engine"
)

func nodeOfRelease(i int, release string) Node {
	n := makeNode(i, "")
	n.Release, n.FeatureLevel = release, 8
	return n
}

func TestSupportedLevel(t *testing.T) {
	for release, want := range map[string]int{"": 8, "0.13.0": 8, "0.14.0": 14, "0.14.11": 14, "0.15.0": 15, "1.0.0": 15, "next": 8} {
		if got := nodeOfRelease(1, release).SupportedLevel(); got != want {
			t.Errorf("release %q supports level %d, want %d", release, got, want)
		}
	}
	if releaseLevels[0].level != engine.FeatureLevel || nodeOfRelease(1, PreviousRelease).SupportedLevel() != MinLevel {
		t.Errorf("releaseLevels and PreviousRelease do not match feature level %d", engine.FeatureLevel)
	}
}

func TestOnlyTheFinalizationRaisesTheLevel(t *testing.T) {
	const previous, current = PreviousRelease, "1.0.0"
	founder := nodeOfRelease(1, previous)
	founder.FeatureLevel = MinLevel
	d, err := Found(strings.Repeat("c", 40), 1, founder, 1, 3)
	if err != nil {
		t.Fatal(err)
	}
	join := func(i int, release string) Op { return Join{Node: nodeOfRelease(i, release)} }
	for i, step := range []struct {
		op                 Op
		refused, finalized bool
	}{
		{join(2, previous), false, false},
		{join(3, "0.12.0"), true, false},
		{join(2, current), false, false},
		{join(1, current), false, false},
		{join(2, previous), false, false},
		{finalize{engine.FeatureLevel, "arm64"}, true, false},
		{join(2, current), false, false},
		{finalize{engine.FeatureLevel, "amd64"}, false, true},
		{finalize{engine.FeatureLevel, "arm64"}, false, true},
		{join(3, current), false, true},
		{join(2, previous), true, true},
		{join(4, previous), true, true},
	} {
		level, origin := MinLevel, ""
		if step.finalized {
			level, origin = engine.FeatureLevel, "amd64"
		}
		d, err = step.op.Apply(d)
		if errors.Is(err, ErrRefused) != step.refused || d.Level() != level || d.FinalizedOn != origin {
			t.Fatalf("step %d: got level %d, finalized on %q, error %v; want %+v", i, d.Level(), d.FinalizedOn, err, step)
		}
		err := d.RequireLevel(engine.FeatureLevel, "it")
		if refused := err != nil && strings.Contains(err.Error(), "larder cluster finalize"); refused == step.finalized {
			t.Errorf("step %d: RequireLevel returned %v at level %d", i, err, level)
		}
	}
}

func TestFullStopRaisesAllNodes(t *testing.T) {
	before := threeNodeCluster(t, 1).Clone()
	for i := range before.Nodes {
		before.Nodes[i].Release, before.Nodes[i].FeatureLevel = "0.8.0", 8
	}
	before.Nodes[2].State = NodeGone
	d := before.raisedToMinLevel("arm64")
	for _, n := range d.Nodes {
		if n.FeatureLevel != MinLevel || !n.IsTooOld() {
			t.Errorf("got the node %+v, want level %d and a release that is too old", n, MinLevel)
		}
	}
	if d.FinalizedOn != "arm64" || before.Level() != 8 {
		t.Errorf("the result is finalized on %q, and the original has level %d; want arm64 and 8", d.FinalizedOn, before.Level())
	}
	for name, op := range map[string]Op{
		"the return of an old node": Join{ClusterID: d.ClusterID, Node: before.Nodes[1]},
		"a finalization without it": finalize{engine.FeatureLevel, "arm64"},
	} {
		if _, err := op.Apply(d); !errors.Is(err, ErrRefused) {
			t.Errorf("%s: got %v, want a refusal", name, err)
		}
	}
	if d = mustApply(t, d, Join{ClusterID: d.ClusterID, Node: nodeOfRelease(2, PreviousRelease)}); d.Nodes[1].IsTooOld() {
		t.Errorf("the previous release is too old: %+v", d.Nodes[1])
	}
}

func TestUpgradeReport(t *testing.T) {
	nodes := []Node{nodeOfRelease(1, "1.0.0"), nodeOfRelease(2, "1.0.0")}
	for _, c := range []struct {
		other   *UpgradeWindow
		summary string
		seconds int64 // -1 if there is no automatic finalization
	}{
		{nil, "does not answer", -1},
		{&UpgradeWindow{Level: MinLevel}, "runs an earlier release", -1}, // which the metadata does not show yet
		{&UpgradeWindow{Level: engine.FeatureLevel, Remaining: -1}, "To finalize it", -1},
		{&UpgradeWindow{Level: engine.FeatureLevel, Remaining: time.Millisecond}, "in 1s", 1},
		{&UpgradeWindow{Level: engine.FeatureLevel}, "in 0s", 0},
	} {
		r := newUpgradeReport(MinLevel, engine.FeatureLevel, nodes, []*UpgradeWindow{c.other, {Level: engine.FeatureLevel}})
		seconds := int64(-1)
		if r.SecondsLeft != nil {
			seconds = *r.SecondsLeft
		}
		if seconds != c.seconds || !strings.Contains(r.Summary, c.summary) {
			t.Errorf("with %+v: got %d s and %q, want %d s and %q", c.other, seconds, r.Summary, c.seconds, c.summary)
		}
	}
}
