package raftfsm

import (
	"testing"
	"testing/synctest"
)

func TestOnlyAQuorumInTheTermVouches(t *testing.T) {
	for _, c := range []struct {
		name    string
		prepare func(leader, follower *node) (undo func())
		want    bool
	}{
		{"by default", func(_, _ *node) func() { return func() {} }, true},
		{"during a change of the configuration", func(leader, _ *node) func() {
			leader.group.readServer.changes.Add(1)
			return func() { leader.group.readServer.changes.Add(-1) }
		}, false},
		{"from a suspect follower", func(_, follower *node) func() {
			follower.group.lossGuard.suspect.Store(true)
			return func() { follower.group.lossGuard.suspect.Store(false) }
		}, false},
		{"from a follower that has stored a later term", func(_, follower *node) func() {
			term := &follower.group.sentry.fence.term
			before := term.Add(1) - 1
			return func() { term.Store(before) }
		}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			_, leader, followers := readingVoters(t, false)
			defer c.prepare(leader, followers[0])()
			if got := leader.group.AcceptsVouch(followers[0].opts.ID, followers[0].group.VouchedTerm()); got != c.want {
				t.Errorf("%s: the leader accepts the vouch: %t, want %t", c.name, got, c.want)
			}
			term := leader.group.Term()
			if leader.group.AcceptsVouch("stranger", term) || followers[1].group.AcceptsVouch(followers[0].opts.ID, term) {
				t.Errorf("%s: a vouch counts although its sender is no voter, or its receiver no leader", c.name)
			}
			if own := leader.group.VouchedTerm(); own != 0 {
				t.Errorf("%s: the leader vouches for its own term %d", c.name, own)
			}
		})
	}
}

func TestFollowersOfCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, leader, followers := readingVoters(t, false)
		for _, n := range []*node{leader, followers[0]} {
			if got, ok := n.group.FollowersOfCommit(); got != 1 || !ok {
				t.Errorf("%s: got %d, %t, want 1 of three voters", n.opts.ID, got, ok)
			}
		}
	})
}
