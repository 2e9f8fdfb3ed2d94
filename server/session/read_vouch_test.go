package session

import (
	"testing"

	"github.com/larder-db/larder/server/internal/dispatch"
)

func TestBatchNeedsAVouchForEachRead(t *testing.T) {
	a, b, c := dispatch.Vouch{Shard: 1, Term: 2, Node: "a"}, dispatch.Vouch{Shard: 1, Term: 2, Node: "b"}, dispatch.Vouch{Shard: 1, Term: 3, Node: "a"}
	for _, test := range []struct {
		vouches  []dispatch.Vouch
		lacksOne bool
	}{
		{[]dispatch.Vouch{a, b, a}, false},
		{[]dispatch.Vouch{a, {}, a}, true},
		{[]dispatch.Vouch{a, {Shard: 1, Node: "a"}}, true},
		{[]dispatch.Vouch{a, b, c}, true},
	} {
		var x batchVouches
		for _, v := range test.vouches {
			x.add(v)
		}
		if x.lacksOne != test.lacksOne || x.lacksOne && x.confirm(nil) {
			t.Errorf("%v: got %+v, want lacksOne %t", test.vouches, x, test.lacksOne)
		}
	}
}
