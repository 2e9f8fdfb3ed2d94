package redelivery

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
)

// fakeShard has one note for each pop, and the nodes of the clients.
type fakeShard struct {
	mu       sync.Mutex
	notes    []keyspace.Unconfirmed
	returned []keyspace.Ticket
	frozen   bool // commands have no effect
	nodes    map[uint64]*Outbox

	latency        time.Duration // of Propose
	largestCommand int           // in receipts
}

func startResolver(t *testing.T, outboxes ...*Outbox) *fakeShard {
	s := &fakeShard{nodes: map[uint64]*Outbox{}}
	for _, o := range outboxes {
		s.nodes[o.node] = o
	}
	r := &Resolver{Shard: s, Ask: s.ask, Returned: func(int64, bool) {}}
	var running sync.WaitGroup
	running.Go(func() {
		for t.Context().Err() == nil {
			r.Run(t.Context())
		}
	})
	t.Cleanup(running.Wait)
	return s
}

func (s *fakeShard) locked(do func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	do()
}

func (s *fakeShard) ask(ctx context.Context, q cluster.DeliveryQuery) (cluster.DeliveryReport, error) {
	var o *Outbox
	s.locked(func() { o = s.nodes[q.Node] })
	if o == nil {
		<-ctx.Done()
		return cluster.DeliveryReport{}, errors.New("no answer")
	}
	return o.Answer(q)
}

func (s *fakeShard) pop(o *Outbox) keyspace.Ticket {
	ticket := o.Issue()
	s.locked(func() {
		s.notes = append(s.notes, keyspace.Unconfirmed{Key: "jobs", Receipt: new(keyspace.Tx).NewReceipt(ticket, 0)})
	})
	return ticket
}

func (s *fakeShard) MayResolve() bool { return true }

func (s *fakeShard) ListUnconfirmed() (list []keyspace.Unconfirmed) {
	s.locked(func() { list = slices.Clone(s.notes) })
	return list
}

func (s *fakeShard) Propose(_ context.Context, b *engine.Batch) error {
	var latency time.Duration
	s.locked(func() { latency = s.latency })
	time.Sleep(latency)
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, args := range b.AllArgs() {
		s.largestCommand = max(s.largestCommand, len(args[2:]))
		exists := map[keyspace.Receipt]bool{}
		for _, arg := range args[2:] {
			exists[keyspace.Receipt(arg)] = false
		}
		before := len(s.notes)
		s.notes = slices.DeleteFunc(s.notes, func(u keyspace.Unconfirmed) bool {
			_, isNamed := exists[u.Receipt]
			if !isNamed || s.frozen {
				return false
			}
			exists[u.Receipt] = true
			return true
		})
		for _, arg := range args[2:] {
			if receipt := keyspace.Receipt(arg); exists[receipt] && string(args[0]) == "LARDER.REDELIVER" {
				s.returned = append(s.returned, receipt.Ticket())
			}
		}
		b.Replies.Begin(i).Int(int64(before - len(s.notes)))
	}
	return nil
}

// wantAfter checks the number of notes and the returned tickets after some time.
func (s *fakeShard) wantAfter(t *testing.T, d time.Duration, notes int, returned ...keyspace.Ticket) {
	t.Helper()
	time.Sleep(d)
	synctest.Wait()
	s.locked(func() {
		if len(s.notes) != notes || !slices.Equal(s.returned, returned) {
			t.Errorf("got %d notes and the returns %v, want %d and %v", len(s.notes), s.returned, notes, returned)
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
			t.Errorf("the outbox still has %d tickets, and a command has confirmed %d", len(o.mu.delivered), s.largestCommand)
		}
	})
}

func TestManyElementsReturnInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := NewOutbox("a", 0)
		s := startResolver(t, o)
		var tickets []keyspace.Ticket
		for range maxNotesPerEntry + 1000 {
			tickets = append(tickets, s.pop(o))
		}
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
	if n := len(o.mu.delivered) + len(o.mu.deliveredBefore); n > 2*o.generationSize || n < o.generationSize {
		t.Errorf("the outbox has %d tickets, want one to two generations of %d", n, o.generationSize)
	}
}
