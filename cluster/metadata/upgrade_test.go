package metadata

import (
	"errors"
	"strings"
	"testing"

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
		{Finalize{engine.FeatureLevel, "arm64"}, true, false},
		{join(2, current), false, false},
		{Finalize{engine.FeatureLevel, "amd64"}, false, true},
		{Finalize{engine.FeatureLevel, "arm64"}, false, true},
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
