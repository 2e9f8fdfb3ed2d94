// Package redelivery returns popped elements to their queue if they have not reached a client (DB.CONFIG REDELIVER).
//
//  1. The client's node issues a ticket for each pop, and records it in its Outbox as pending.
//  2. The pop is logged with the ticket, and keeps its elements in the shard's state (keyspace.Unconfirmed).
//  3. The node marks the ticket delivered once the client's host has acknowledged the reply. It drops the ticket if the reply
//     is an error, or if the connection ends first.
//  4. The shard's leader asks the node about the tickets that it finds in the state (Resolver). It deletes the elements of
//     delivered ones, and returns those of unknown ones.
//
// Forgetting a ticket can therefore cause a duplicate, but never a loss. A restarted node needs no special case, because it
// knows no ticket. A node that does not answer for five seconds is treated like one.
//
// The leader asks, rather than the client's node confirming, because only the state knows which pops have taken effect and
// which shard has their elements now. Lost messages, failovers and migrations then need no retries of their own.
package redelivery

import (
	"context"
	"errors"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/lock"
)

const (
	// A leader normally tells the outbox when it may forget a delivered ticket. Otherwise the ticket is forgotten after one to
	// two generations, each of which ends after generationAge or generationSize tickets.
	generationAge  = 10 * time.Minute
	generationSize = 1 << 20
	// maxStopDelay is how long after the last delivery a stopping node waits for confirmations.
	maxStopDelay = time.Second
)

var errOtherNode = errors.New("the tickets belong to another node")

// NodeHash returns the keyspace.Ticket.Node of a node.
func NodeHash(id cluster.NodeID) uint64 { return xxh3.HashString(string(id)) }

type ticketSet map[uint64]struct{}

// Outbox records the outcomes of the tickets that one process has issued. Any goroutine may call its methods.
type Outbox struct {
	node           uint64
	generationSize int

	mu struct {
		lock.Leaf
		lastNumber      uint64
		pending         ticketSet
		delivered       ticketSet
		deliveredBefore ticketSet // the previous generation
		generationStart time.Time
		lastDelivery    time.Time
		emptied         chan struct{} // closed when no delivered ticket is left; nil unless AwaitConfirmed waits
	}
}

// NewOutbox returns an empty outbox. random keeps its tickets apart from those of the node's earlier processes.
func NewOutbox(node cluster.NodeID, random uint64) *Outbox {
	o := &Outbox{node: NodeHash(node), generationSize: generationSize}
	o.mu.lastNumber = random >> 1
	o.mu.pending, o.mu.delivered = ticketSet{}, ticketSet{}
	return o
}

// Issued reports whether tickets with the given Node are this outbox's.
func (o *Outbox) Issued(node uint64) bool { return node == o.node }

// Issue returns a new pending ticket. The caller must later pass it to Deliver or Cancel.
func (o *Outbox) Issue() keyspace.Ticket {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.lastNumber++
	o.mu.pending[o.mu.lastNumber] = struct{}{}
	return keyspace.Ticket{Node: o.node, Number: o.mu.lastNumber}
}

// Cancel records that the client will get no elements for a ticket.
func (o *Outbox) Cancel(t keyspace.Ticket) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.mu.pending, t.Number)
}

// Deliver records that the client has received the elements of a ticket.
func (o *Outbox) Deliver(t keyspace.Ticket) {
	now := time.Now()
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.mu.delivered) >= o.generationSize || now.Sub(o.mu.generationStart) >= generationAge {
		o.mu.deliveredBefore, o.mu.delivered = o.mu.delivered, ticketSet{}
		o.mu.generationStart = now
	}
	delete(o.mu.pending, t.Number)
	o.mu.delivered[t.Number] = struct{}{}
	o.mu.lastDelivery = now
}

// Answer answers a leader's query.
func (o *Outbox) Answer(q cluster.DeliveryQuery) (report cluster.DeliveryReport, err error) {
	if !o.Issued(q.Node) {
		return report, errOtherNode
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, number := range q.Tickets {
		switch {
		case o.mu.pending.has(number):
			report.Pending = append(report.Pending, number)
		case o.mu.delivered.has(number), o.mu.deliveredBefore.has(number):
			report.Delivered = append(report.Delivered, number)
		}
	}
	for _, number := range q.Forget {
		delete(o.mu.delivered, number)
		delete(o.mu.deliveredBefore, number)
	}
	if o.mu.emptied != nil && o.allConfirmedLocked() {
		close(o.mu.emptied)
		o.mu.emptied = nil
	}
	return report, nil
}

func (s ticketSet) has(number uint64) bool {
	_, found := s[number]
	return found
}

func (o *Outbox) allConfirmedLocked() bool { return len(o.mu.delivered)+len(o.mu.deliveredBefore) == 0 }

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
