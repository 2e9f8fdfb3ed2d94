// Package redelivery returns popped elements to their queue if they have not reached a client.
//
//  1. The client's node issues a ticket for each pop, and records it in its Outbox as pending.
//
//  2. The pop is logged with the ticket, and keeps its elements in the shard's state (keyspace.Unconfirmed).
//
//  3. The node marks the ticket sent if the kernel transmits the reply at once (Sender), and delivered once the client's host
//     has acknowledged it. It cancels the ticket if the reply is an error, or if the connection ends first.
//
//  4. The shard's leader asks the node about the tickets that it finds in the state (Resolver), and deletes or returns their elements:
//
//     the ticket is                     with keyspace.Ticket.AtMostOnce   without, for REDELIVER yes
//     delivered                         deleted                           deleted
//     cancelled before it was sent      returned                          returned
//     cancelled after it was sent       deleted                           returned
//     cancelled while in doubt          deleted, and reported             returned
//     unknown, or its node is silent    deleted, and reported             returned
//
// Forgetting a ticket can therefore cause a loss in the first column, and a duplicate in the second, but never the opposite. The
// states of recent tickets outlive the process (Trail), whose end cancels all pending ones.
//
// A client's next blocking pop or write confirms its previous pop by itself (server/session/redelivery.go), so step 4 is left with
// the pops that no other command follows soon.
//
// The leader asks, rather than the client's node confirming, because only the state knows which pops have taken effect and
// which shard has their elements now. Lost messages, failovers and migrations then need no retries of their own.
//
// If many tickets stay pending, the leader parks their notes (keyspace.PopIndex), and asks only which tickets have changed. The
// node keeps a short journal of those. A leader that has missed a part of it asks about all tickets again.
package redelivery

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/lock"
)

const (
	// A resolver tells the outbox when it may forget a delivered ticket. Otherwise the ticket is forgotten after one to
	// two generations, each of which ends after generationAge or generationSize tickets.
	generationAge  = 10 * time.Minute
	generationSize = 1 << 20
	// maxStopDelay is how long after the last delivery a stopping node waits for confirmations.
	maxStopDelay = time.Second
	// resetWarningInterval is the minimum time between two warnings about connections that were reset.
	resetWarningInterval = time.Minute
	// openTicketBytes is the estimated memory that a session needs for a pending ticket.
	openTicketBytes = 58
)

var errOtherNode = errors.New("the tickets belong to another node")

// NodeHash returns the keyspace.Ticket.Node of a node.
func NodeHash(id metadata.NodeID) uint64 { return xxh3.HashString(string(id)) }

// Outbox records the outcomes of the tickets that one process has issued. Any goroutine may call its methods.
type Outbox struct {
	node           uint64
	generationSize int

	// ResetPops counts the pops that return because their client reset its connection after the reply was written.
	ResetPops atomic.Int64

	senders atomic.Int32

	mu struct {
		lock.Leaf
		lastNumber       uint64
		pending          ticketSet
		watched          ticketSet // pending tickets whose outcome goes to the journal
		journal          journal
		sending          ticketSet // pending tickets that are marked sent
		doubted          ticketSet // pending tickets that are marked in doubt
		delivered        generations
		awaited          generations // delivered tickets that are neither forgotten nor superseded
		withheld         generations // cancelled before they were sent
		sent             generations // cancelled after they were sent
		trail            *Trail      // may be nil
		generationStart  time.Time
		lastDelivery     time.Time
		lastResetWarning time.Time
		emptied          chan struct{} // closed when no awaited ticket is left; nil unless AwaitConfirmed waits
	}
}

// NewOutbox returns an empty outbox. random keeps its tickets apart from those of the node's earlier processes.
func NewOutbox(node metadata.NodeID, random uint64) *Outbox {
	o := &Outbox{node: NodeHash(node), generationSize: generationSize}
	o.mu.lastNumber = random >> (stateBits + 1)
	o.mu.journal.start = random>>1 + unknownPosition + 1
	o.mu.generationStart = time.Now()
	return o
}

// UseTrail adds the outcomes that earlier processes have left in a trail, and records further tickets there. No ticket may be pending.
func (o *Outbox) UseTrail(trail *Trail) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.trail, o.mu.lastNumber = trail, trail.align(o.mu.lastNumber)
	sets := [...]*generations{stateUnsent: &o.mu.withheld, stateSent: &o.mu.sent, stateDelivered: &o.mu.delivered}
	trail.each(func(number uint64, state ticketState) { sets[state].add(number) })
}

// CloseTrail closes the trail, if there is one. The replies of pending tickets may be sent no more.
func (o *Outbox) CloseTrail() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	trail := o.mu.trail
	o.mu.trail = nil
	return trail.close()
}

// Issued reports whether tickets with the given Node are this outbox's.
func (o *Outbox) Issued(node uint64) bool { return node == o.node }

// Issue returns a new pending ticket. The caller must later pass it to Deliver or Cancel.
func (o *Outbox) Issue() keyspace.Ticket {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.lastNumber++
	for !o.mu.trail.begin(o.mu.lastNumber, &o.mu.pending) && o.mu.pending.count < trailSlots/2 {
		o.mu.lastNumber++
	}
	o.mu.pending.add(o.mu.lastNumber)
	return keyspace.Ticket{Node: o.node, Number: o.mu.lastNumber}
}

// Cancel records that the replies of some tickets will not be acknowledged. Those that count as unsent must never be sent.
// No query sees only a part of them cancelled.
func (o *Outbox) Cancel(tickets ...keyspace.Ticket) {
	now := time.Now()
	o.mu.Lock()
	defer o.mu.Unlock()
	o.rotateLocked(now)
	for _, t := range tickets {
		switch {
		case o.mu.sending.has(t.Number):
			o.mu.sent.add(t.Number)
		case !o.mu.doubted.has(t.Number):
			o.mu.withheld.add(t.Number)
		}
		o.settleLocked(t.Number, true)
	}
}

// rotateLocked begins a generation if that is due.
func (o *Outbox) rotateLocked(now time.Time) {
	size := o.mu.delivered.current.count + o.mu.withheld.current.count + o.mu.sent.current.count
	if size < o.generationSize && now.Sub(o.mu.generationStart) < generationAge {
		return
	}
	o.mu.delivered.rotate()
	o.mu.awaited.rotate()
	o.mu.withheld.rotate()
	o.mu.sent.rotate()
	o.mu.generationStart = now
}

// settleLocked ends the pending state of a ticket.
func (o *Outbox) settleLocked(number uint64, cancelled bool) {
	o.mu.pending.remove(number)
	o.mu.sending.remove(number)
	o.mu.doubted.remove(number)
	if o.mu.watched.remove(number) {
		o.mu.journal.add(number, cancelled)
	}
}

// NoteReset adds to ResetPops, and reports whether a warning is due.
func (o *Outbox) NoteReset(pops int, now time.Time) (warn bool) {
	o.ResetPops.Add(int64(pops))
	o.mu.Lock()
	defer o.mu.Unlock()
	if now.Sub(o.mu.lastResetWarning) < resetWarningInterval {
		return false
	}
	o.mu.lastResetWarning = now
	return true
}

// Bytes returns the estimated memory of the tickets, here and in their sessions.
func (o *Outbox) Bytes() int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	sets := o.mu.pending.bytes() + o.mu.watched.bytes() + o.mu.sending.bytes() + o.mu.doubted.bytes()
	sets += o.mu.delivered.bytes() + o.mu.awaited.bytes() + o.mu.withheld.bytes() + o.mu.sent.bytes()
	return sets + int64(o.mu.pending.count)*openTicketBytes + int64(cap(o.mu.journal.numbers))*8
}

// Deliver records that the client has received the elements of a ticket.
func (o *Outbox) Deliver(t keyspace.Ticket) {
	now := time.Now()
	o.mu.Lock()
	defer o.mu.Unlock()
	o.rotateLocked(now)
	o.settleLocked(t.Number, false)
	o.mu.delivered.add(t.Number)
	o.mu.awaited.add(t.Number)
	o.mu.trail.update(t.Number, stateDelivered)
	o.mu.lastDelivery = now
}

// Supersede records that a delivered ticket is confirmed no later than a newer one, so that AwaitConfirmed need not wait for it. It stays
// delivered, because the newer pop may have reached a leader that did not know it.
func (o *Outbox) Supersede(t keyspace.Ticket) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.awaited.remove(t.Number)
}

// Answer answers a leader's query.
func (o *Outbox) Answer(q control.DeliveryQuery) (report control.DeliveryReport, err error) {
	if !o.Issued(q.Node) {
		return report, errOtherNode
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, number := range q.Tickets {
		switch {
		case o.mu.pending.has(number):
			report.Pending = append(report.Pending, number)
			if q.Since != 0 {
				o.mu.watched.add(number)
			}
		case o.mu.delivered.has(number):
			report.Delivered = append(report.Delivered, number)
		case o.mu.withheld.has(number):
			report.Withheld = append(report.Withheld, number)
		case o.mu.sent.has(number):
			report.Sent = append(report.Sent, number)
		}
	}
	for _, number := range q.Forget {
		o.mu.delivered.remove(number)
		o.mu.awaited.remove(number)
	}
	if q.Since != 0 {
		report.Changes = o.mu.journal.changesSince(q.Since)
	}
	if o.mu.emptied != nil && o.allConfirmedLocked() {
		close(o.mu.emptied)
		o.mu.emptied = nil
	}
	return report, nil
}

func (o *Outbox) allConfirmedLocked() bool {
	return o.mu.awaited.count() == 0
}

// AwaitConfirmed waits briefly until the leaders have confirmed all deliveries, so that a planned stop repeats none.
func (o *Outbox) AwaitConfirmed(ctx context.Context) {
	o.mu.Lock()
	if o.allConfirmedLocked() {
		o.mu.Unlock()
		return
	}
	if o.mu.emptied == nil {
		o.mu.emptied = make(chan struct{})
	}
	emptied, deadline := o.mu.emptied, o.mu.lastDelivery.Add(maxStopDelay)
	o.mu.Unlock()
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	select {
	case <-emptied:
	case <-ctx.Done():
	}
}
