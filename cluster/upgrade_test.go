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
	n.Release, n.FeatureLevel = release, LastAutomaticLevel
	return n
}

func TestSupportedLevel(t *testing.T) {
	for release, want := range map[string]int{"": 8, "0.8.0": 8, "0.8.12": 8, "0.9.0": 9, "0.9.11": 9, "0.10.0": 10, "0.11.0": 11, "0.12.0": 12, "0.13.0": 13, "1.0.0": 13, "next": 8} {
		if got := nodeOfRelease(1, release).SupportedLevel(); got != want {
			t.Errorf("release %q supports level %d, want %d", release, got, want)
		}
	}
	if releaseLevels[0].level != engine.FeatureLevel || RollbackLevel != engine.FeatureLevel-1 || rollbackReleases[RollbackLevel] == "" {
		t.Errorf("releaseLevels, RollbackLevel and rollbackReleases do not match feature level %d", engine.FeatureLevel)
	}
}

func TestOnlyTheFinalizationRaisesTheLevel(t *testing.T) {
	d, err := Found(strings.Repeat("c", 40), 1, nodeOfRelease(1, "0.9.0"), 1, 3)
	if err != nil {
		t.Fatal(err)
	}
	join := func(i int, release string) Op { return Join{Node: nodeOfRelease(i, release)} }
	for i, step := range []struct {
		op      Op
		refused bool
		level   int
	}{
		{join(2, "0.9.0"), false, 8},
		{join(2, "0.10.0"), false, 8},
		{join(1, "0.10.0"), false, 8}, // skipping a release raises nothing
		{join(2, "0.8.0"), false, 8},
		{finalize{9, "arm64"}, true, 8},
		{join(2, "0.9.0"), false, 8},
		{finalize{9, "amd64"}, false, 9},
		{finalize{9, "arm64"}, false, 9},
		{join(2, "0.9.0"), false, 9},
		{join(3, "0.9.0"), false, 9},
		{join(2, "0.8.0"), true, 9},
		{join(4, "0.8.0"), true, 9},
		{join(2, "0.10.0"), false, 9},
		{finalize{10, "arm64"}, true, 9},
		{join(3, "0.10.0"), false, 9},
		{join(3, "0.9.0"), false, 9},
		{join(3, "0.10.0"), false, 9},
		{finalize{10, "arm64"}, false, 10},
		{join(4, "0.10.0"), false, 10},
		{join(3, "0.9.0"), true, 10},
	} {
		d, err = step.op.Apply(d)
		if errors.Is(err, ErrRefused) != step.refused || d.Level() != step.level || d.FinalizedOn != map[int]string{9: "amd64", 10: "amd64"}[step.level] {
			t.Fatalf("step %d: got level %d, finalized on %q, error %v; want %+v", i, d.Level(), d.FinalizedOn, err, step)
		}
		for _, needed := range []int{9, 10} {
			err := d.RequireLevel(needed, "it")
			if refused := err != nil && strings.Contains(err.Error(), "larder cluster finalize"); refused != (step.level < needed) {
				t.Errorf("step %d: RequireLevel(%d) returned %v at level %d", i, needed, err, step.level)
			}
		}
	}
}

func TestUpgradeReport(t *testing.T) {
	nodes := []Node{nodeOfRelease(1, "0.9.0"), nodeOfRelease(2, "0.9.0")}
	for _, c := range []struct {
		other   *UpgradeWindow
		summary string
		seconds int64 // -1 if there is no automatic finalization
	}{
		{nil, "does not answer", -1},
		{&UpgradeWindow{}, "runs an earlier release", -1}, // which the metadata does not show yet
		{&UpgradeWindow{Level: 9, Remaining: -1}, "To finalize it", -1},
		{&UpgradeWindow{Level: 9, Remaining: time.Millisecond}, "in 1s", 1},
		{&UpgradeWindow{Level: 9}, "in 0s", 0},
	} {
		r := newUpgradeReport(8, 9, nodes, []*UpgradeWindow{c.other, {Level: 9}})
		seconds := int64(-1)
		if r.SecondsLeft != nil {
			seconds = *r.SecondsLeft
		}
		if seconds != c.seconds || !strings.Contains(r.Summary, c.summary) {
			t.Errorf("with %+v: got %d s and %q, want %d s and %q", c.other, seconds, r.Summary, c.seconds, c.summary)
		}
	}
}
