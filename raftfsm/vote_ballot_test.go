package raftfsm

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// TestSuspectVotesCountOnlyIfUnanimous checks that the vote of a replica that may have lost entries counts only if all
// voters grant theirs.
func TestSuspectVotesCountOnlyIfUnanimous(t *testing.T) {
	stop := make(chan struct{})
	defer close(stop)
	type vote struct{ granted, suspect bool }
	yes, no, suspectYes := vote{true, false}, vote{false, false}, vote{true, true}
	for name, c := range map[string]struct {
		votes     []vote
		count     int // of votes that Raft counts
		unanimous bool
	}{
		"an ordinary majority":          {[]vote{yes, yes, no, no}, 2, false},
		"unanimous with suspect votes":  {[]vote{suspectYes, yes, suspectYes, yes}, 4, true},
		"suspect votes and a rejection": {[]vote{suspectYes, suspectYes, suspectYes, no}, 0, false},
		"mixed votes and a rejection":   {[]vote{yes, suspectYes, yes, no}, 2, false},
	} {
		won := 0
		b := &ballots{otherVoters: func() int { return len(c.votes) }, timeout: time.Hour, stop: stop, onUnanimous: func() { won++ }}
		counted := make(chan bool)
		for i, v := range c.votes {
			r := b.join(&b.mu.votes, 5, [...]raft.ServerID{"a", "b", "c", "d"}[i])
			go func() { counted <- b.recordVote(r, v.granted, v.suspect) }()
		}
		count := 0
		for range c.votes {
			if <-counted {
				count++
			}
		}
		if count != c.count || (won == 1) != c.unanimous {
			t.Errorf("%s: %d votes counted, onUnanimous called %d times", name, count, won)
		}
	}
}

// TestNewElectionRoundDiscardsPendingSuspectVotes also checks that stopping discards them.
func TestNewElectionRoundDiscardsPendingSuspectVotes(t *testing.T) {
	stop := make(chan struct{})
	b := &ballots{otherVoters: func() int { return 2 }, timeout: time.Hour, stop: stop, onUnanimous: func() {}}
	first := b.join(&b.mu.votes, 5, "a")
	counted := make(chan bool, 1)
	go func() { counted <- b.recordVote(first, true, true) }()
	second := b.join(&b.mu.votes, 5, "a") // a second request to the same voter starts a new round
	if <-counted || second == first {
		t.Fatal("a vote of an earlier round counts")
	}
	if b.join(&b.mu.votes, 5, "b") != second || b.join(&b.mu.votes, 6, "b") == second {
		t.Fatal("requests were assigned to the wrong round")
	}
	third := b.mu.votes
	go func() { counted <- b.recordVote(third, true, true) }()
	close(stop)
	if <-counted {
		t.Fatal("a pending suspect vote was counted after the stop")
	}
}
