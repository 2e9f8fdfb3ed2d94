package route

import "testing"

func TestFlightAdmitsOnlyCallsThatCannotOvertake(t *testing.T) {
	first := Plan{Lane: 3, Slot: 5}
	for name, test := range map[string]struct {
		before     func(*Flight)
		next       Plan
		generation uint64
		want       bool
	}{
		"another slot":                  {nil, Plan{Lane: 3, Slot: 6}, 1, true},
		"another routing":               {nil, first, 2, false},
		"another lane":                  {nil, Plan{Lane: 4, Slot: 5}, 1, false},
		"a call that runs alone":        {(*Flight).Close, Plan{Lane: Alone, Slot: 5}, 1, false},
		"after a new route":             {(*Flight).Close, first, 1, false},
		"messages on the same slot":     {nil, Plan{Lane: 3, Slot: 5, FollowsAll: true}, 1, true},
		"messages on another slot":      {nil, Plan{Lane: 3, Slot: 6, FollowsAll: true}, 1, false},
		"messages behind a PUBLISH":     {(*Flight).AddMessage, Plan{Lane: 3, Slot: 5, FollowsAll: true}, 1, false},
		"messages behind several slots": {func(f *Flight) { f.Join(&Plan{Lane: 3, Slot: 6}, 1, true) }, Plan{Lane: 3, Slot: 5, FollowsAll: true}, 1, false},
	} {
		var f Flight
		f.Begin(&first, 1)
		if test.before != nil {
			test.before(&f)
		}
		if got := f.Join(&test.next, test.generation, true); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}

func TestFlightRemembersLocalShardsWhileCallsAreBatched(t *testing.T) {
	var f Flight
	p := &Plan{Slot: NoSlot}
	f.Begin(p, 1)
	f.AddLocal(2)
	if f.Join(p, 1, true); !f.MayBeBatched(2) || f.MayBeBatched(3) {
		t.Error("want batched calls in shard 2, and none in shard 3")
	}
	if f.Join(p, 1, false); f.MayBeBatched(2) {
		t.Error("shard 2 has batched calls although the client has none")
	}
}
