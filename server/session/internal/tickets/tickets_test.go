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

// fixture is the registry, the connection and the replies of one queue.
type fixture struct {
	*Queue
	t                          *testing.T
	posted                     chan func()
	fates                      []byte // by ticket: o is open, d delivered, s also superseded, c cancelled, w withheld
	output, sent, acknowledged uint64
	finished                   uint64
	ended                      bool
}

func run(t *testing.T, test func(t *testing.T, f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t, posted: make(chan func(), schedules)}
		f.Queue = NewPoller(registry{f}, func(poll func()) bool {
			f.posted <- poll
			return true
		}).NewQueue(f, f)
		test(t, f)
	})
}

func (f *fixture) ExpectAck() uint64         { return f.output }
func (f *fixture) Acknowledged() uint64      { return f.acknowledged }
func (f *fixture) Traffic() (uint64, uint64) { return 0, f.sent }
func (f *fixture) Finished() uint64          { return f.finished }
func (f *fixture) HasEnded() bool            { return f.ended }

type registry struct{ *fixture }

func (r registry) Issue() keyspace.Ticket {
	r.fates = append(r.fates, 'o')
	return keyspace.Ticket{Number: uint64(len(r.fates) - 1)}
}

func (r registry) Deliver(t keyspace.Ticket) { r.record(t, 'd') }

func (r registry) Withhold(t keyspace.Ticket) { r.record(t, 'w') }

func (r registry) Supersede(t keyspace.Ticket) { r.fates[t.Number] = 's' }

func (r registry) Cancel(tickets ...keyspace.Ticket) {
	for _, t := range tickets {
		r.record(t, 'c')
	}
}

func (r registry) record(t keyspace.Ticket, fate byte) {
	if r.fates[t.Number] != 'o' {
		r.t.Errorf("ticket %d is settled twice", t.Number)
	}
	r.fates[t.Number] = fate
}

// pop answers a pop with an element of ten bytes.
func (f *fixture) pop() {
	f.output += 10
	f.Answered(f.Issue(), f.finished, HasElements)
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
		f.Answered(f.Issue(), 0, HasNone)
		f.pop()
		f.acknowledged = 9
		f.expect("oco")
		f.acknowledged = 19
		f.expect("dco")
		f.acknowledged = 20
		f.expect("dcd")
		if f.polled[forAcks] || f.open != nil {
			t.Errorf("polled = %v with %d open tickets, want neither", f.polled, len(f.open))
		}
	})
}

func TestEmptyPopNeedsNoPoll(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		f.Answered(f.Issue(), 0, HasNone)
		if f.polled[forAcks] || len(f.open) > 0 {
			t.Errorf("polled = %v with %d open tickets, want neither", f.polled, len(f.open))
		}
	})
}

func TestHeldReplyIsNotAcknowledged(t *testing.T) {
	run(t, func(_ *testing.T, f *fixture) {
		f.Answered(f.Issue(), 1, HasElements)
		f.Answered(f.Issue(), 2, HasElements)
		f.expect("oo")
		f.finished, f.output = 1, 10
		f.LocateHeld()
		f.expect("oo")
		f.acknowledged = 10
		f.expect("do")
		f.finished, f.ended = 2, true
		f.LocateHeld()
		f.expect("dc")
	})
}

func TestCloseCancelsUnacknowledgedTickets(t *testing.T) {
	for cause, want := range map[error]int{io.EOF: 0, syscall.ECONNRESET: 1} {
		run(t, func(t *testing.T, f *fixture) {
			for range 3 {
				f.pop()
			}
			f.Answered(f.Issue(), 0, HasNone)
			late := f.Issue()
			f.acknowledged, f.sent = 10, 25
			if got := f.Close(cause); got != want {
				t.Errorf("%v: %d pops are doubtful, want %d", cause, got, want)
			}
			f.Answered(late, 0, HasElements)
			f.acknowledged = 100
			f.expect("dcccc")
		})
	}
}

func TestOpenTicketsAreLimitedAndCounted(t *testing.T) {
	outbox := redelivery.NewOutbox("node", 1)
	f := new(fixture)
	q := NewPoller(outbox, nil).NewQueue(f, f)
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
		f.Answered(f.Issue(), 0, HasNone) // a real ticket never has the number 0
		pop := func(slot int16, want uint64) {
			t.Helper()
			ticket := f.IssueNext()
			if ticket.LastDelivered != want {
				t.Errorf("ticket %d names %d, want %d", ticket.Number, ticket.LastDelivered, want)
			}
			ticket.Source.Slot = slot
			f.output += 10
			f.Answered(ticket, f.finished, HasElements)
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
		f.expect("cdsdd")
	})
}

func TestLatestJobStaysOpenForAWhile(t *testing.T) {
	for name, end := range map[string]func(f *fixture){
		"the next pop": func(f *fixture) { f.Answered(f.IssueNext(), 0, IsLost) },
		"a close": func(f *fixture) {
			f.Answered(f.Issue(), 0, IsLost)
			f.Close(io.EOF)
		},
		"the time": func(f *fixture) {
			time.Sleep(graceStep)
			f.expect("d")
			f.Answered(f.Issue(), 0, IsLost)
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(_ *testing.T, f *fixture) {
				f.output, f.acknowledged = 10, 10
				f.Answered(f.IssueNext(), 0, HasElements)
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
