package tickets

import (
	"io"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/heapsize"
	"github.com/larder-db/larder/server/internal/forwarding/redelivery"
)

// fixture is the registry and the connection of one queue.
type fixture struct {
	*Queue
	t                          *testing.T
	posted                     chan func()
	fates                      []byte // by ticket: o is open, d delivered, s also superseded, c cancelled, w also unsent
	output, sent, acknowledged uint64
	watched                    map[uint64]uint64 // the ends of replies, by ticket
	received                   uint64
	byDefault                  bool // the database lacks REDELIVER yes
}

func run(t *testing.T, test func(t *testing.T, f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t, posted: make(chan func(), schedules), watched: map[uint64]uint64{}}
		f.Queue = NewPoller(registry{f}, func(poll func()) bool {
			f.posted <- poll
			return true
		}).NewQueue(f)
		test(t, f)
	})
}

func (f *fixture) ExpectAck() uint64         { return f.output }
func (f *fixture) Acknowledged() uint64      { return f.acknowledged }
func (f *fixture) Traffic() (uint64, uint64) { return f.received, f.sent }

type registry struct{ *fixture }

func (r registry) Issue() keyspace.Ticket {
	r.fates = append(r.fates, 'o')
	return keyspace.Ticket{Number: uint64(len(r.fates) - 1)}
}

func (r registry) Deliver(t keyspace.Ticket) { r.record(t, 'd') }

func (r registry) Supersede(t keyspace.Ticket) { r.fates[t.Number] = 's' }

func (r registry) Cancel(tickets ...keyspace.Ticket) {
	for _, t := range tickets {
		if end, ok := r.watched[t.Number]; ok && end <= r.sent {
			r.record(t, 'c')
		} else {
			r.record(t, 'w')
		}
	}
}

func (r registry) record(t keyspace.Ticket, fate byte) {
	if r.fates[t.Number] != 'o' {
		r.t.Errorf("ticket %d is settled twice", t.Number)
	}
	r.fates[t.Number] = fate
}

// answer reports the outcome of a pop whose reply ends the output.
func (f *fixture) answer(t *Ticket, hasElements bool) {
	t.Redelivers = !f.byDefault
	if f.Answered(t, hasElements) && f.Written(t, false) {
		f.watched[t.Number] = f.output
	}
}

// pop answers a pop with an element of ten bytes.
func (f *fixture) pop() {
	f.output += 10
	f.answer(f.Issue(), true)
}

// expect lets the loop poll, and checks the fates of all tickets.
func (f *fixture) expect(want string) {
	f.t.Helper()
	select {
	case poll := <-f.posted:
		poll()
	case <-time.After(2 * pollInterval):
	}
	if string(f.fates) != want {
		f.t.Errorf("tickets = %s, want %s", f.fates, want)
	}
}

func TestAcknowledgementDelivers(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		f.pop()
		f.answer(f.Issue(), false)
		f.pop()
		f.acknowledged = 9
		f.expect("owo")
		f.acknowledged = 19
		f.expect("dwo")
		f.acknowledged = 20
		f.expect("dwd")
		if f.polled[forAcks] || f.open != nil {
			t.Errorf("polled = %v with %d open tickets, want neither", f.polled, len(f.open))
		}
	})
}

func TestEmptyPopNeedsNoPoll(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		f.answer(f.Issue(), false)
		if f.polled[forAcks] || len(f.open) > 0 {
			t.Errorf("polled = %v with %d open tickets, want neither", f.polled, len(f.open))
		}
	})
}

func TestHeldReplyIsNotAcknowledged(t *testing.T) {
	run(t, func(_ *testing.T, f *fixture) {
		first, second := f.Issue(), f.Issue()
		f.Answered(first, true)
		f.Answered(second, true)
		f.expect("oo")
		f.output = 10
		f.Written(first, false)
		f.expect("oo")
		f.acknowledged = 10
		f.expect("do")
		f.Written(second, true)
		f.expect("dw")
	})
}

func TestCloseCancelsUnacknowledgedTickets(t *testing.T) {
	for cause, want := range map[error]int{io.EOF: 0, syscall.ECONNRESET: 1} {
		run(t, func(t *testing.T, f *fixture) {
			for range 3 {
				f.pop()
			}
			f.answer(f.Issue(), false)
			late := f.Issue()
			f.sent = 25
			f.acknowledged = 10
			if got := f.Close(cause); got != want {
				t.Errorf("%v: %d pops are doubtful, want %d", cause, got, want)
			}
			f.answer(late, true)
			f.acknowledged = 100
			f.expect("dcwww")
		})
	}
}

func TestOpenTicketsAreLimitedAndCounted(t *testing.T) {
	outbox := redelivery.NewOutbox("node", 1)
	f := new(fixture)
	q := NewPoller(outbox, nil).NewQueue(f)
	heapsize.Check(t, outbox.Bytes, func() {
		for q.Issue() != nil {
		}
		if len(q.open) != MaxOpen {
			t.Errorf("%d tickets are open, want %d", len(q.open), MaxOpen)
		}
	}, func() { q.Close(nil) })
}

func TestNextPopNamesOnlyAnAcknowledgedOne(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		f.answer(f.Issue(), false) // a real ticket never has the number 0
		pop := func(slot int16, want uint64) {
			t.Helper()
			ticket := f.IssueNext()
			if ticket.LastDelivered != want {
				t.Errorf("ticket %d names %d, want %d", ticket.Number, ticket.LastDelivered, want)
			}
			ticket.Source.Slot = slot
			f.output += 10
			f.answer(ticket, true)
		}
		pop(0, 0)
		f.acknowledged = 9
		pop(0, 0)
		f.acknowledged = 20
		pop(0, 2)
		f.acknowledged = 30
		pop(1, 3)
		f.acknowledged = 40
		f.Close(io.EOF)
		f.expect("wdsdd")
	})
}

func TestLatestJobStaysOpenForAWhile(t *testing.T) {
	for name, end := range map[string]func(f *fixture){
		"the next pop": func(f *fixture) { f.answer(f.IssueNext(), false) },
		"a close": func(f *fixture) {
			f.answer(f.Issue(), false)
			f.Close(io.EOF)
		},
		"the time": func(f *fixture) {
			time.Sleep(graceStep)
			f.expect("d")
			f.answer(f.Issue(), false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(_ *testing.T, f *fixture) {
				f.output, f.acknowledged = 10, 10
				f.answer(f.IssueNext(), true)
				for range graceTime / graceStep {
					time.Sleep(graceStep)
					f.expect("o")
				}
				end(f)
				f.expect("dw")
			})
		})
	}
}

func TestNoGraceByDefault(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		f.byDefault, f.output, f.acknowledged = true, 10, 10
		f.answer(f.IssueNext(), true)
		f.expect("d")
		if got := f.Received().Read(new(uint64)); len(got) > 0 {
			t.Errorf("a write would confirm %v", got)
		}
	})
}

func TestWriteConfirmsOnlyReceivedPops(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		var position uint64
		write := func(want int) {
			t.Helper()
			f.received++
			if got := f.Received().Read(&position); len(got) != want {
				t.Errorf("a write confirms %v, want %d tickets", got, want)
			}
		}
		f.output = 10
		f.answer(f.IssueNext(), true)
		write(0)
		f.acknowledged = 10
		write(1)
		write(0)
		f.expect("o") // the write may still fail
		f.EndGrace()
		f.expect("d")
		for range MaxReceived + 1 {
			f.pop()
		}
		f.acknowledged = f.output
		write(MaxReceived)
	})
}
