package session

import (
	"testing"

	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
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

// A vouch covers only the input that arrived before it was checked. A node that no longer follows withdraws it at the next input.
func TestVouchIsWithdrawnAtTheNextInput(t *testing.T) {
	t.Parallel()
	leader := start(t).host.Node
	s := &session{host: &Host{Node: leader, Forwarding: &Forwarding{self: "node"}}}
	u := &upstream{session: s, shard: leader.Sole().ID}
	u.remote.vouchedTerm = 7
	if v := u.renewVouch(); v != nil {
		t.Errorf("got %+v for the input that the vouch covers, want nil", v)
	}
	s.inputs++
	if v := u.renewVouch(); v == nil || v.Term != 0 {
		t.Errorf("got %+v for the next input, want a vouch for term 0", v)
	}
	s.inputs++
	if v := u.renewVouch(); v != nil {
		t.Errorf("got %+v after the withdrawal, want nil", v)
	}
}

func TestVouchOfAStrangerConfirmsNothing(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	ts.dial().Must("SET a 1", "+OK\r\n")
	onLoop(ts, func(s *session) {
		sh := ts.host.Node.Sole()
		if v := (dispatch.Vouch{Shard: sh.ID, Term: sh.Group.LeaderTerm() + 1, Node: "stranger"}); s.loop.shardState(sh).accepts(v) {
			t.Errorf("the leader accepts %+v", v)
		}
	})
}
