package redelivery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
)

// fakeShard has one note for each pop, and the nodes of the clients.
type fakeShard struct {
	mu       sync.Mutex
	notes    keyspace.PopIndex
	returned []keyspace.Ticket
	doubted  int64
	frozen   bool // commands have no effect
	replaced bool // the key has another type, so notes are deleted and no element returns
	nodes    map[uint64]*Outbox

	latency        time.Duration // of Propose
	largestCommand int           // in receipts
	askedTickets   int
	onQuery        func(q control.DeliveryQuery) // called before the answer; may be nil
}

func startResolver(t *testing.T, outboxes ...*Outbox) *fakeShard {
	s := &fakeShard{nodes: map[uint64]*Outbox{}}
	for _, o := range outboxes {
		s.nodes[o.node] = o
	}
	r := &Resolver{Shard: s, Ask: s.ask, Returned: func(int64, bool) {}}
	r.Doubted = func(_ int, _ string, notes int64) { s.locked(func() { s.doubted += notes }) }
	var running sync.WaitGroup
	running.Go(func() {
		for t.Context().Err() == nil {
			r.Run(t.Context())
		}
	})
	t.Cleanup(running.Wait)
	synctest.Wait() // otherwise the first round would see an arbitrary part of the test's pops
	return s
}

func (s *fakeShard) locked(do func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	do()
}

func (s *fakeShard) ask(ctx context.Context, q control.DeliveryQuery) (control.DeliveryReport, error) {
	var o *Outbox
	s.locked(func() {
		o = s.nodes[q.Node]
		s.askedTickets += len(q.Tickets)
		if s.onQuery != nil {
			s.onQuery(q)
		}
	})
	if o == nil {
		<-ctx.Done()
		return control.DeliveryReport{}, errors.New("no answer")
	}
	return o.Answer(q)
}

func (s *fakeShard) pop(o *Outbox) keyspace.Ticket {
	ticket := o.Issue()
	s.locked(func() { s.notes.Add(keyspace.PopNote{Key: "jobs", Receipt: new(keyspace.Tx).NewReceipt(ticket, 0)}, 0) })
	return ticket
}

func (s *fakeShard) popMany(o *Outbox, count int) (tickets []keyspace.Ticket) {
	for range count {
		tickets = append(tickets, s.pop(o))
	}
	return tickets
}

func (s *fakeShard) MayResolve() bool          { return true }
func (s *fakeShard) Index() *keyspace.PopIndex { return &s.notes }
func (s *fakeShard) Fetch([]keyspace.PopNote)  {}

func (s *fakeShard) Previous(at *keyspace.PopCursor, limit int) []keyspace.PopNote {
	return s.notes.Previous(at, limit, func(int, uint16) bool { return true })
}

func (s *fakeShard) Propose(_ context.Context, b *engine.Batch) error {
	var latency time.Duration
	s.locked(func() { latency = s.latency })
	time.Sleep(latency)
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, args := range b.AllArgs() {
		s.largestCommand = max(s.largestCommand, len(args[2:]))
		removed := int64(0)
		for _, arg := range args[2:] {
			before := s.notes.Len()
			if !s.frozen {
				s.notes.Remove(keyspace.PopNote{Key: string(args[1]), Receipt: keyspace.Receipt(arg)})
			}
			if s.notes.Len() == before || s.replaced {
				continue
			}
			removed++
			if string(args[0]) == "LARDER.REDELIVER" {
				s.returned = append(s.returned, keyspace.Receipt(arg).Ticket())
			}
		}
		b.Replies.Begin(i).Int(removed)
	}
	return nil
}

// wantAfter checks the number of notes and the returned tickets after some time.
func (s *fakeShard) wantAfter(t *testing.T, d time.Duration, notes int, returned ...keyspace.Ticket) {
	t.Helper()
	time.Sleep(d)
	synctest.Wait()
	s.locked(func() {
		if s.notes.Len() != int64(notes) || !slices.Equal(s.returned, returned) {
			t.Errorf("got %d notes and the returns %.300s, want %d and %.300s", s.notes.Len(), fmt.Sprint(s.returned), notes, fmt.Sprint(returned))
		}
	})
}

func TestOutcomesOfTickets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := NewOutbox("a", 0)
		s := startResolver(t, o)
		delivered, first, second := s.pop(o), s.pop(o), s.pop(o)
		s.wantAfter(t, time.Minute, 3)
		o.Deliver(delivered)
		o.Cancel(first)
		o.Cancel(second)
		s.wantAfter(t, 100*time.Millisecond, 0, second, first)
		if !o.allConfirmedLocked() {
			t.Error("the outbox still has the delivered ticket")
		}
	})
}

// The next pop of a busy worker is always in flight, and will confirm the previous one.
func TestBusyWorkerCausesNoRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := NewOutbox("a", 0)
		s := startResolver(t, o)
		time.Sleep(time.Millisecond / 2) // between the resolver's polls
		for range 1000 {
			ticket := s.pop(o)
			o.Deliver(ticket)
			time.Sleep(time.Millisecond)
			s.notes.Remove(keyspace.PopNote{Key: "jobs", Receipt: new(keyspace.Tx).NewReceipt(ticket, 0)})
		}
		s.locked(func() {
			if s.askedTickets > 0 {
				t.Errorf("the resolver has asked about %d tickets, want none", s.askedTickets)
			}
		})
	})
}

// Workers finish their jobs in turn, so each poll finds another oldest note.
func TestSlowWorkersDelayNoOtherPop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := NewOutbox("a", 0)
		s := startResolver(t, o)
		time.Sleep(time.Millisecond / 2) // between the resolver's polls
		jobs := s.popMany(o, 30)
		delivered, lost := s.pop(o), s.pop(o)
		o.Deliver(delivered)
		o.Cancel(lost)
		for _, ticket := range jobs[:10] {
			time.Sleep(10 * time.Millisecond)
			s.locked(func() { s.notes.Remove(keyspace.PopNote{Key: "jobs", Receipt: new(keyspace.Tx).NewReceipt(ticket, 0)}) })
		}
		s.wantAfter(t, 0, 20, lost)
	})
}

func (s *fakeShard) popAtMostOnce(o *Outbox) keyspace.Ticket {
	ticket := o.Issue()
	ticket.AtMostOnce = true
	s.notes.Add(keyspace.PopNote{Key: "jobs", Receipt: new(keyspace.Tx).NewReceipt(ticket, 0)}, 0)
	return ticket
}

func (s *fakeShard) wantDoubted(t *testing.T, want int64) {
	t.Helper()
	s.locked(func() {
		if s.doubted != want {
			t.Errorf("%d pops are reported as doubtful, want %d", s.doubted, want)
		}
	})
}

func TestAtMostOnceTicketReturnsOnlyIfWithheld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, earlier, silent := NewOutbox("a", 0), NewOutbox("a", 1<<40), NewOutbox("b", 0)
		s := startResolver(t, o)
		delivered, sent, withheld := s.popAtMostOnce(o), s.popAtMostOnce(o), s.popAtMostOnce(o)
		s.popAtMostOnce(earlier)
		s.popAtMostOnce(silent)
		s.wantAfter(t, time.Minute, 4)
		s.wantDoubted(t, 1)
		o.Deliver(delivered)
		o.NewSender().MarkSent(sent.Number)
		o.Cancel(sent, withheld)
		s.wantAfter(t, 100*time.Millisecond, 1, withheld)
		s.wantAfter(t, restartTimeout, 0, withheld)
		s.wantDoubted(t, 2)
	})
}

func TestCrashOfAProcessLeavesNoDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		words := make([]atomic.Uint64, TrailWords)
		crashed, restarted := NewOutbox("a", 0), NewOutbox("a", 1<<40)
		crashed.UseTrail(NewTrail(words))
		s := startResolver(t)
		unsent := s.popAtMostOnce(crashed)
		crashed.NewSender().MarkSent(s.popAtMostOnce(crashed).Number)
		crashed.Deliver(s.pop(crashed))
		s.wantAfter(t, 3*time.Second, 3)
		restarted.UseTrail(NewTrail(words))
		s.locked(func() { s.nodes[restarted.node] = restarted })
		s.wantAfter(t, 2*time.Second, 0, unsent)
		s.wantDoubted(t, 0)
	})
}

func TestRestartedNodeKnowsNoTicket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, restarted := NewOutbox("a", 0), NewOutbox("a", 1<<40)
		s := startResolver(t, restarted)
		lost := s.pop(old)
		s.pop(restarted)
		s.wantAfter(t, 100*time.Millisecond, 1, lost)
	})
}

func TestSilentNodeDelaysNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silent, healthy := NewOutbox("a", 0), NewOutbox("b", 0)
		s := startResolver(t, healthy)
		lost := s.pop(silent)
		s.wantAfter(t, 4*time.Second, 1)
		healthy.Deliver(s.pop(healthy))
		s.wantAfter(t, 100*time.Millisecond, 1)
		s.wantAfter(t, 2500*time.Millisecond, 0, lost)
	})
}

// The slot may freeze between the listing and the confirmation. Its next owner must still find the ticket delivered.
func TestTicketOutlivesAConfirmationWithoutEffect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := NewOutbox("a", 0)
		s := startResolver(t, o)
		s.locked(func() { s.frozen = true })
		o.Deliver(s.pop(o))
		s.wantAfter(t, time.Second, 1)
		s.locked(func() { s.frozen = false })
		s.wantAfter(t, time.Second, 0)
	})
}

// Each entry waits behind the pops that are already queued for the log, however few notes it confirms.
func TestConfirmationsKeepPaceWithPops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const window = 2 * maxNotesPerEntry
		o := NewOutbox("a", 0)
		s := startResolver(t, o)
		s.locked(func() { s.latency = time.Second })
		for range 4 {
			for range window {
				o.Deliver(s.pop(o))
			}
			time.Sleep(time.Second)
		}
		s.wantAfter(t, 2*time.Second, 0)
		if !o.allConfirmedLocked() || s.largestCommand > maxNotesPerEntry {
			t.Errorf("the outbox still has %d tickets, and a command has confirmed %d", o.mu.delivered.count(), s.largestCommand)
		}
	})
}

func TestManyElementsReturnInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := NewOutbox("a", 0)
		s := startResolver(t, o)
		tickets := s.popMany(o, maxNotesPerEntry+1000)
		s.wantAfter(t, time.Second, len(tickets))
		slices.Reverse(tickets)
		for _, ticket := range tickets {
			o.Cancel(ticket)
		}
		s.wantAfter(t, time.Second, 0, tickets...)
	})
}

func TestOutboxIsBounded(t *testing.T) {
	o := NewOutbox("a", 0)
	o.generationSize = 1000
	for range 2*o.generationSize + 10 {
		o.Deliver(o.Issue())
	}
	if n := o.mu.delivered.count(); n > 2*o.generationSize || n < o.generationSize {
		t.Errorf("the outbox has %d tickets, want one to two generations of %d", n, o.generationSize)
	}
}

// The leader asks about a hung ticket once, and again when it has changed.
func TestHungPopsAreNotPolled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := NewOutbox("a", 0)
		s := startResolver(t, o)
		tickets := s.popMany(o, 1000)
		s.wantAfter(t, 10*time.Second, 1000)
		o.Deliver(tickets[10])
		o.Cancel(tickets[500])
		s.wantAfter(t, 100*time.Millisecond, 998, tickets[500])
		s.locked(func() {
			if s.askedTickets > 1000+minParked {
				t.Errorf("the leader has asked about %d tickets, want about 1002", s.askedTickets)
			}
		})
	})
}

func TestParkedPopsReturnWithoutTheirNode(t *testing.T) {
	for name, next := range map[string]*Outbox{"restarted": NewOutbox("a", 1<<40), "silent": nil} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := NewOutbox("a", 0)
				s := startResolver(t, o)
				tickets := s.popMany(o, 2*minParked)
				s.wantAfter(t, time.Second, len(tickets))
				s.locked(func() { s.nodes[o.node] = next })
				slices.Reverse(tickets)
				s.wantAfter(t, 7*time.Second, 0, tickets...)
			})
		})
	}
}

// The connection closes after the query for the newer notes, and before that for the older ones.
func TestCancellationWithinARoundKeepsTheOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := NewOutbox("a", 0)
		s := startResolver(t, o)
		tickets := s.popMany(o, maxNotesPerEntry+10)
		s.locked(func() {
			s.onQuery = func(q control.DeliveryQuery) {
				if len(q.Tickets) == 10 {
					o.Cancel(tickets...)
				}
			}
		})
		want := slices.Clone(tickets)
		slices.Reverse(want)
		s.wantAfter(t, time.Second, 0, want...)
	})
}

func TestDroppedElementsDoNotDelayARound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := NewOutbox("a", 0)
		s := startResolver(t, o)
		s.locked(func() { s.replaced = true })
		o.Cancel(s.popMany(o, 8*maxReturnsPerEntry)...)
		s.wantAfter(t, retryDelay, 0)
	})
}
