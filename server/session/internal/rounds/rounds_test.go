package rounds

import (
	"testing"
	"time"
)

const commit = time.Millisecond

// loop drives a schedule as an event loop does.
type loop struct {
	Schedule
	now         time.Duration
	isForwarded bool // all clients
}

// answer commits a batch of the clients.
func (l *loop) answer(clients ...*Client) {
	l.now += commit
	l.Complete(l.now, commit, len(clients))
	for _, c := range clients {
		l.Answered(c, l.isForwarded)
	}
}

// repeat runs rounds in which the clients return after the given time.
func (l *loop) repeat(rounds int, away time.Duration, clients ...*Client) {
	for range rounds {
		l.answer(clients...)
		l.now += away
		for _, c := range clients {
			l.Writes(c, l.now)
		}
	}
}

func TestBatchIsHeldOnlyForPromptClients(t *testing.T) {
	for _, c := range []struct {
		name        string
		isForwarded bool
		rounds      int
		away        time.Duration
		want        time.Duration
	}{
		{"a client that returns at once", false, awaitedScore, commit / 10, commit},
		{"a client with a few writes in a row", false, awaitedScore - 1, commit / 10, 0},
		{"a client that works between its writes", false, 100, commit + 1, 0},
		{"a client of another node", true, awaitedScore, commit + 1, 2 * commit},
		{"a client of another node that works between its writes", true, 100, 2*commit + 1, 0},
	} {
		l := loop{isForwarded: c.isForwarded}
		var client, other Client
		l.repeat(c.rounds, c.away, &client)
		l.answer(&client, &client)
		if l.Writes(&other, l.now); l.Hold(l.now) != c.want || l.MayHold() != (c.want > 0) {
			t.Errorf("%s: the batch is held for %v, want %v", c.name, l.Hold(l.now), c.want)
		}
		if l.Writes(&client, l.now); l.Hold(l.now) != 0 {
			t.Errorf("%s: the batch is still held after its return", c.name)
		}
	}
}

func TestClientThatStopsIsSoonForgotten(t *testing.T) {
	var l loop
	var client Client
	l.repeat(100, 0, &client)
	l.repeat(3, 2*commit, &client)
	if l.answer(&client); l.MayHold() {
		t.Error("the client is still awaited")
	}
}

func TestWriteToAnotherShardEndsTheHold(t *testing.T) {
	var l, other loop
	var client Client
	l.repeat(100, 0, &client)
	l.answer(&client)
	if other.Writes(&client, l.now); l.Hold(l.now) != 0 || client.score == maxScore {
		t.Errorf("the batch is held for %v, and the score is %d", l.Hold(l.now), client.score)
	}
}

func TestLargeBatchIsFollowedAtOnce(t *testing.T) {
	var l loop
	clients := make([]*Client, maxCalls+1)
	for i := range clients {
		clients[i] = new(Client)
	}
	l.repeat(100, 0, clients...)
	if l.answer(clients...); l.Hold(l.now) != 0 {
		t.Error("the next batch is held")
	}
}

// TestLateTimerCostsLittle has a client that stops whenever it is awaited, and a timer that is late by five commits.
func TestLateTimerCostsLittle(t *testing.T) {
	const lateness = 5 * commit
	var l loop
	var lost time.Duration
	for l.now < time.Minute {
		client := new(Client)
		l.repeat(awaitedScore, 0, client)
		l.answer(client)
		if hold := l.Hold(l.now); hold > 0 {
			l.now, lost = l.now+hold+lateness, lost+lateness
		}
		if l.Hold(l.now) != 0 {
			t.Fatal("the batch is held beyond its limit")
		}
	}
	if lost == 0 || lost > l.now/pauseFactor+lateness {
		t.Errorf("the timer has cost %v of %v", lost, l.now)
	}
}

func TestSlowCommitCausesNoLongHold(t *testing.T) {
	var l loop
	var client Client
	l.repeat(100, 0, &client)
	l.Complete(l.now, time.Minute, 1)
	if l.Answered(&client, true); l.Hold(l.now) != maxHold {
		t.Errorf("the batch is held for %v, want %v", l.Hold(l.now), maxHold)
	}
}
