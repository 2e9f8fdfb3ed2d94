package redelivery

import (
	"cmp"
	"context"
	"slices"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/local"
)

// round is one pass over the notes of a node that are not parked. It begins with the newest, because the last pop must be
// undone first.
type round struct {
	*Resolver
	issuer *issuer

	forget        []uint64 // confirmed tickets that the node still has
	silent        bool     // the node does not answer, so all of its elements return
	postponed     bool     // no more elements return in this round
	confirmations []chan confirmation
	passed        []uint64 // pending tickets of earlier pieces, whose notes are not parked
}

// confirmation is the result of an entry that deletes notes.
type confirmation struct {
	tickets []uint64 // that the node may forget
	err     error
}

// run returns false if the next round should be delayed.
func (r *round) run(ctx context.Context) bool {
	x, ok := r.issuer, true
	r.forget, x.confirmed = x.confirmed, nil
	for at := (keyspace.PopCursor{Node: x.node}); ok && (!at.Done || len(r.forget) > 0); {
		notes := r.Shard.Previous(&at, maxNotesPerEntry)
		ok = r.resolve(ctx, notes)
		if !ok && !r.silent && ctx.Err() == nil && x.isSilent() { // all elements return, beginning with the newest
			r.Shard.Index().UnparkAll(x.node)
			r.silent, r.postponed, r.forget, r.passed = true, false, nil, nil
			at, ok = keyspace.PopCursor{Node: x.node}, true
		}
	}
	for len(r.confirmations) > 0 {
		ok = r.awaitConfirmation() && ok
	}
	if r.postponed {
		x.postponements++
	} else {
		x.postponements = 0
	}
	return ok
}

// resolve parks, confirms or returns one piece of the notes, and reports whether the round may continue.
func (r *round) resolve(ctx context.Context, notes []keyspace.PopNote) bool {
	report, ok := r.ask(ctx, notes)
	if !ok {
		return false
	}
	isDelivered, isPending, isWithheld := setOf(report.Delivered), setOf(report.Pending), setOf(report.Withheld)
	var delivered, pending, lost []keyspace.PopNote
	for _, n := range notes {
		switch {
		case isDelivered.has(n.Number()):
			delivered = append(delivered, n)
		case isPending.has(n.Number()):
			pending = append(pending, n)
		case keyspace.Receipt(n.Receipt).Ticket().AtMostOnce && !isWithheld.has(n.Number()): // the client may have its elements
			delivered = append(delivered, n)
		default:
			lost = append(lost, n)
		}
	}
	if len(delivered) > 0 && !r.confirm(ctx, delivered, report.Delivered) {
		return false
	}
	if len(lost) > 0 && !r.recheckPassed(ctx) {
		return false
	}
	if report.Changes != nil && len(pending) >= minParked {
		r.Shard.Index().Park(pending)
	} else {
		r.passed = append(r.passed, report.Pending...)
	}
	return r.postponed || r.giveBack(ctx, lost)
}

// recheckPassed postpones the returns if a newer pop has been lost since the round passed it. It reports whether the node has
// answered.
func (r *round) recheckPassed(ctx context.Context) bool {
	x := r.issuer
	for tickets := range slices.Chunk(r.passed, maxNotesPerEntry) {
		if r.postponed || x.postponements >= maxPostponements {
			break
		}
		report, ok := r.query(ctx, x, control.DeliveryQuery{Node: x.node, Tickets: tickets})
		if !ok {
			return false
		}
		r.postponed = len(report.Pending)+len(report.Delivered) < len(tickets)
	}
	return true
}

// ask queries the node about the tickets of some notes. The report of a silent node is empty.
func (r *round) ask(ctx context.Context, notes []keyspace.PopNote) (report control.DeliveryReport, ok bool) {
	if r.silent {
		return report, true
	}
	x := r.issuer
	q := control.DeliveryQuery{Node: x.node, Forget: r.forget[:min(len(r.forget), maxNotesPerEntry)]}
	r.forget = r.forget[len(q.Forget):]
	for _, n := range notes {
		q.Tickets = append(q.Tickets, n.Number())
	}
	q.Since = x.position
	report, ok = r.query(ctx, x, q)
	if report.Changes != nil {
		r.noteChanges(report.Changes)
	}
	return report, ok
}

// noteChanges unparks the notes whose tickets have changed. The round may have passed them. If they must return, older elements
// therefore wait for the next round.
func (r *round) noteChanges(c *control.DeliveryChanges) {
	x, unparked := r.issuer, 0
	x.position = c.Next
	if c.Unknown {
		unparked = r.Shard.Index().UnparkAll(x.node)
	} else if len(c.Tickets) > 0 {
		slices.Sort(c.Tickets)
		unparked = r.Shard.Index().Unpark(x.node, c.Tickets)
	}
	if unparked > 0 && c.Cancelled && x.postponements < maxPostponements {
		r.postponed = true
	}
}

// confirm starts an entry that deletes notes. It returns false if an earlier one has failed.
func (r *round) confirm(ctx context.Context, notes []keyspace.PopNote, tickets []uint64) bool {
	if len(r.confirmations) == maxConfirmations && !r.awaitConfirmation() {
		return false
	}
	done := make(chan confirmation, 1)
	r.confirmations = append(r.confirmations, done)
	go func() {
		deleted, err := r.propose(ctx, command.ConfirmArgs, notes)
		if deleted != int64(len(notes)) { // a ticket may still have notes in the shard to which its slot is migrating
			tickets = nil
		}
		done <- confirmation{tickets, err}
	}()
	return true
}

// awaitConfirmation waits for the oldest entry of confirm, and reports whether it was applied.
func (r *round) awaitConfirmation() bool {
	c := <-r.confirmations[0]
	r.confirmations = r.confirmations[1:]
	r.issuer.confirmed = append(r.issuer.confirmed, c.tickets...)
	return c.err == nil
}

// giveBack returns the elements of notes to their keys, and reports whether it has.
func (r *round) giveBack(ctx context.Context, notes []keyspace.PopNote) bool {
	for part := range slices.Chunk(notes, maxReturnsPerEntry) {
		if !r.Shard.MayResolve() {
			return false
		}
		r.Shard.Fetch(part)
		returned, err := r.propose(ctx, command.RedeliverArgs, part)
		if err != nil || returned == 0 && r.Shard.Index().Has(part[0]) { // elements whose key has another type are dropped
			return false
		}
		r.Returned(returned, r.silent)
	}
	return true
}

// propose logs one command for each key of the notes, and returns the sum of the replies. It reorders notes.
func (r *round) propose(ctx context.Context, encode func(string, []keyspace.Receipt) [][]byte, notes []keyspace.PopNote) (int64, error) {
	slices.SortStableFunc(notes, func(a, b keyspace.PopNote) int { return cmp.Or(cmp.Compare(a.DB, b.DB), cmp.Compare(a.Key, b.Key)) })
	var sum local.RemovedKeyCounter
	b := &engine.Batch{Replies: &sum}
	for len(notes) > 0 {
		first := notes[0]
		var receipts []keyspace.Receipt
		for len(notes) > 0 && notes[0].DB == first.DB && notes[0].Key == first.Key {
			receipts, notes = append(receipts, notes[0].Receipt), notes[1:]
		}
		args := encode(first.Key, receipts)
		b.AddWrite(command.Lookup(args[0]), first.DB, args)
	}
	if err := r.Shard.Propose(ctx, b); err != nil {
		return 0, err
	}
	return sum.Keys, nil
}
