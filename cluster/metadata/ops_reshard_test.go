package metadata

import (
	"errors"
	"reflect"
	"testing"

	"pgregory.net/rapid"

	"github.com/larder-db/larder/internal/test/long"
)

func TestReshardMovesFewestSlots(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	rapid.Check(t, func(rt *rapid.T) {
		from, to := rapid.IntRange(1, 60).Draw(rt, "from"), rapid.IntRange(1, MaxShards).Draw(rt, "to")
		d := oneNodeCluster(t, from, 1)
		if d = mustApply(t, d, StartReshard{Shards: to}); d.Reshard == nil {
			if from != to {
				rt.Fatal("no reshard has started")
			}
			return
		}
		if _, total := d.ReshardProgress(); total > Slots-min(from, to)*(Slots/max(from, to)) {
			rt.Fatalf("%d slots move", total)
		}
		text, _ := d.Encode()
		if again, err := Decode(text); err != nil || !reflect.DeepEqual(again, d) {
			rt.Fatalf("the metadata does not survive its encoding: %v", err)
		}
	})
}

func TestCancelReshardSparesALaterOne(t *testing.T) {
	d := Cluster{Reshard: &Reshard{Begun: 2}}
	if _, err := (CancelReshard{Begun: 1}).Apply(d); !errors.Is(err, ErrRefused) {
		t.Errorf("got %v, want a refusal", err)
	}
}
