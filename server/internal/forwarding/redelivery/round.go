package redelivery

import (
	"cmp"
	"context"
	"slices"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/internal/local"
)

// round is one pass over the notes of a node that are not parked. It begins with the newest, because the last pop must be
// undone first.
type round struct {
	*Resolver
	issuer *issuer

	forget        []uint64 // confirmed tickets that the node still has
	silent        bool     // the node does not answer, so all of its tickets count as unknown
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
		if !ok && !r.silent && ctx.Err() == nil && x.isSilent() { // again from the newest note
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
	return ok && !r.silent
}

// resolve parks, confirms or returns one piece of the notes, and reports whether the round may continue.
func (r *round) resolve(ctx context.Context, notes []keyspace.PopNote) bool {
	report, ok := r.ask(ctx, notes)
	if !ok {
		return false
	}
	isDelivered, isPending := setOf(report.Delivered), setOf(report.Pending)
	isWithheld, isSent := setOf(report.Withheld), setOf(report.Sent)
	var delivered, pending, lost, doubtful []keyspace.PopNote
	for _, n := range notes {
		switch {
		case isDelivered.has(n.Number()):
			delivered = append(delivered, n)
		case isPending.has(n.Number()):
			pending = append(pending, n)
		case isWithheld.has(n.Number()), !keyspace.Receipt(n.Receipt).Ticket().AtMostOnce:
			lost = append(lost, n)
		case isSent.has(n.Number()):
			delivered = append(delivered, n)
		case !r.silent || !r.issuer.mayRestart():
			doubtful = append(doubtful, n)
		}
	}
	if !r.giveUp(ctx, doubtful) {
		return false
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

// giveUp deletes and reports notes whose elements may or may not have reached a client. It reports whether it has.
func (r *round) giveUp(ctx context.Context, notes []keyspace.PopNote) bool {
	if len(notes) == 0 {
		return true
	}
	groups := groupByKey(notes)
	deleted := make(keyCounts, len(groups))
	if err := r.proposeTo(ctx, command.ConfirmArgs, groups, deleted); err != nil {
		return false
	}
	for i, ofKey := range groups {
		if count := deleted[i].Keys; count > 0 { // the index may list notes that no longer exist
			r.Doubted(ofKey[0].DB, ofKey[0].Key, count)
		}
	}
	return true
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

// keyCounts receives the integer replies of proposeTo, one for each key.
type keyCounts []local.RemovedKeyCounter

func (c keyCounts) Begin(i int) reply.Writer { return c[i].Begin(i) }
func (c keyCounts) End(int)                  {}

// groupByKey sorts notes by their database and key, and returns those of each key.
func groupByKey(notes []keyspace.PopNote) (groups [][]keyspace.PopNote) {
	compare := func(a, b keyspace.PopNote) int { return cmp.Or(cmp.Compare(a.DB, b.DB), cmp.Compare(a.Key, b.Key)) }
	slices.SortStableFunc(notes, compare)
	for len(notes) > 0 {
		end := 1
		for end < len(notes) && compare(notes[0], notes[end]) == 0 {
			end++
		}
		groups, notes = append(groups, notes[:end]), notes[end:]
	}
	return groups
}

// encoder returns a command for some notes of a key.
type encoder func(key string, receipts []keyspace.Receipt) [][]byte

// propose logs one command for each key of the notes, and returns the sum of the replies. It reorders notes.
func (r *round) propose(ctx context.Context, encode encoder, notes []keyspace.PopNote) (int64, error) {
	var sum local.RemovedKeyCounter
	if err := r.proposeTo(ctx, encode, groupByKey(notes), &sum); err != nil {
		return 0, err
	}
	return sum.Keys, nil
}

// proposeTo logs one command for the notes of each key.
func (r *round) proposeTo(ctx context.Context, encode encoder, groups [][]keyspace.PopNote, replies engine.Replies) error {
	b := &engine.Batch{Replies: replies}
	for _, ofKey := range groups {
		receipts := make([]keyspace.Receipt, len(ofKey))
		for i, n := range ofKey {
			receipts[i] = n.Receipt
		}
		args := encode(ofKey[0].Key, receipts)
		b.AddWrite(command.Lookup(args[0]), ofKey[0].DB, args)
	}
	return r.Shard.Propose(ctx, b)
}
