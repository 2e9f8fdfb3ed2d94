package outbox

import (
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/larder-db/larder/server/session/internal/replies"
)

type message struct {
	seq       uint64
	published *[]uint64
}

func (m message) Publish() { *m.published = append(*m.published, m.seq) }

type client struct {
	Outbox[message]
	calls     replies.Order
	published []uint64
}

// newClient issues a call for each letter of pipeline: m is a message of ten bytes, and c any other call.
func newClient(pipeline string) *client {
	c := new(client)
	for _, kind := range pipeline {
		if seq := c.calls.Issue(); kind == 'm' {
			c.Add(&c.calls, seq, message{seq, &c.published}, 10)
		}
	}
	return c
}

func (c *client) expect(t *testing.T, want ...uint64) {
	t.Helper()
	if !slices.Equal(c.published, want) {
		t.Errorf("published %v, want %v", c.published, want)
	}
}

func TestMessagesFollowEarlierCalls(t *testing.T) {
	c := newClient("ccmmcm")
	c.NoteExecuted(1) // it has overtaken the first call
	c.NoteExecuted(0)
	c.expect(t)
	c.calls.MarkExecuted(1, 0)
	c.AdvanceTo(c.FirstUnexecuted(&c.calls))
	c.expect(t, 2, 3)
	c.AdvanceTo(0)
	c.NoteExecuted(4)
	c.expect(t, 2, 3, 5)
	if c.HasWaiting() || c.HasOldestCall(&c.calls) || c.Len() != 3 {
		t.Errorf("waiting = %v, oldest = %v, %d calls; want 3 calls that wait for replies", c.HasWaiting(), c.HasOldestCall(&c.calls), c.Len())
	}
}

func TestOldestCallIsPublishedOrWithdrawn(t *testing.T) {
	for _, want := range []bool{false, true} {
		c := newClient("m")
		if want {
			c.AdvanceTo(0)
		}
		if !c.HasOldestCall(&c.calls) {
			t.Fatal("the message is not the oldest call")
		}
		_, published := c.TakeOldest(&c.calls)
		c.AdvanceTo(1)
		if published != want || (len(c.published) == 1) != want || c.calls.Bytes() != 0 {
			t.Errorf("published = %v (%v) with %d bytes left, want %v", published, c.published, c.calls.Bytes(), want)
		}
	}
}

func TestWithdrawalStopsAtARejectedMessage(t *testing.T) {
	c := newClient("mcmmmm")
	c.AdvanceTo(0)
	withdrawn := c.Withdraw(&c.calls, func(m message) bool { return m.seq != 4 })
	if len(withdrawn) != 2 || withdrawn[0].seq != 2 || withdrawn[1].seq != 3 || c.calls.Bytes() != 30 {
		t.Errorf("withdrew %v with %d bytes left, want 2 and 3 with 30", withdrawn, c.calls.Bytes())
	}
	c.AdvanceTo(6)
	c.expect(t, 0, 4, 5)
}

// Apply and the event loop both report the calls.
func TestConcurrentReportsPublishOnce(t *testing.T) {
	const pairs = 1000
	c := newClient(strings.Repeat("cm", pairs))
	var wg sync.WaitGroup
	for _, report := range []func(uint64){c.NoteExecuted, func(seq uint64) { c.AdvanceTo(seq + 1) }} {
		wg.Go(func() {
			for i := range uint64(pairs) {
				report(2 * i)
			}
		})
	}
	wg.Wait()
	var want []uint64
	for i := range uint64(pairs) {
		want = append(want, 2*i+1)
	}
	c.expect(t, want...)
}

func TestStreak(t *testing.T) {
	var x Streak
	x.Add(1, 10, 0)
	x.Add(2, 20, 1)
	x.Add(2, 21, 2)
	for _, test := range []struct {
		shard     uint32
		slot      int
		migrating bool
		want      uint64
	}{{1, 10, false, 3}, {2, 20, false, 1}, {2, 20, true, 3}, {2, 21, true, 2}} {
		if got := x.Start(test.shard, test.slot, 3, test.migrating); got != test.want {
			t.Errorf("%+v: got %d", test, got)
		}
	}
}

type answers struct {
	replies.Order
	finished uint64
	early    []uint64
}

func (a *answers) Finished() uint64         { return a.finished }
func (a *answers) HasReply(seq uint64) bool { return slices.Contains(a.early, seq) }

func TestLineFollowsAnswersAndEarlierMessages(t *testing.T) {
	var l Line[uint64]
	calls := new(answers)
	for _, seq := range []uint64{1, 3, 4} {
		l.Add(calls, seq, seq, 10)
	}
	expect := func(routingChanged bool, want ...uint64) {
		t.Helper()
		var got []uint64
		for l.Len() > 0 {
			m, ok := l.Take(calls, routingChanged)
			if !ok {
				break
			}
			got = append(got, m)
		}
		if !slices.Equal(got, want) {
			t.Errorf("forwarded %v, want %v", got, want)
		}
	}
	expect(false)
	if l.IsFull(1+maxOvertaking) || !l.IsFull(2+maxOvertaking) {
		t.Errorf("the limit is not %d calls", maxOvertaking)
	}
	calls.finished = 1
	expect(false, 1)
	calls.early = []uint64{2}
	expect(true)
	expect(false, 3, 4)
	if calls.Bytes() != 0 {
		t.Errorf("%d bytes remain reserved", calls.Bytes())
	}
}
