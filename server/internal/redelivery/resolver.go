package redelivery

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/background"
	"github.com/larder-db/larder/server/internal/local"
)

const (
	// pollInterval is the time between two queries to a node. The deliveries of about that time are repeated if it crashes.
	pollInterval = 25 * time.Millisecond
	// idleTimeout is how long Run continues without unconfirmed elements.
	idleTimeout = time.Second
	// retryDelay follows a round that has failed.
	retryDelay   = 250 * time.Millisecond
	queryTimeout = time.Second
	// A node's elements are returned when its queries have failed for silenceTimeout, and at least minFailures times, so
	// that one pause of this process is no evidence against it.
	silenceTimeout = 5 * time.Second
	minFailures    = 3

	// A round covers all notes of a node, so that it keeps pace with the pops and returns elements in order. These limit its
	// queries and entries.
	maxNotesPerEntry   = 16384
	maxReturnsPerEntry = 1024 // notes
	// notesPerPoll bounds the cost of listing: each such number of notes delays the next listing by a pollInterval.
	notesPerPoll = 32768
)

// Shard is what a Resolver needs of a replica.
type Shard interface {
	// MayResolve reports whether the replica leads, and may write on its own initiative.
	MayResolve() bool
	// ListUnconfirmed is keyspace.Keyspace.ListUnconfirmed.
	ListUnconfirmed() []keyspace.Unconfirmed
	// Propose logs a batch, and waits until it is applied.
	Propose(ctx context.Context, b *engine.Batch) error
}

// Resolver confirms or returns the unconfirmed elements of one shard.
type Resolver struct {
	Shard Shard
	// Ask sends a query to the node that it names.
	Ask func(ctx context.Context, q cluster.DeliveryQuery) (cluster.DeliveryReport, error)
	// Returned is called with the number of elements that an entry has returned. silent reports that their node has not answered.
	Returned func(elements int64, silent bool)
}

// issuer is the state of the queries to one node. While busy is set, it belongs to the goroutine of a round.
type issuer struct {
	node uint64
	busy atomic.Bool

	confirmed    []uint64 // tickets that the node may forget
	failures     int      // consecutive
	failingSince time.Time
	retryAt      time.Time
}

// Run polls until the replica may no longer resolve, or has been idle for a while. Each node has rounds of its own, so that a
// silent one delays no other.
func (r *Resolver) Run(ctx context.Context) {
	var rounds sync.WaitGroup
	defer rounds.Wait()
	issuers, lastWork, first := map[uint64]*issuer{}, time.Now(), make(chan struct{}, 1)
	first <- struct{}{}
	pollsToSkip := 0
	for range background.Every(ctx, pollInterval, first) {
		if !r.Shard.MayResolve() {
			return
		}
		if pollsToSkip > 0 {
			pollsToSkip--
			continue
		}
		pollsToSkip = r.startRounds(ctx, issuers, &rounds) / notesPerPoll
		if len(issuers) > 0 {
			lastWork = time.Now()
		} else if time.Since(lastWork) >= idleTimeout {
			return
		}
	}
}

// startRounds starts a round for each node that needs one, and removes the issuers without work. It returns the number of notes.
func (r *Resolver) startRounds(ctx context.Context, issuers map[uint64]*issuer, rounds *sync.WaitGroup) int {
	busy := map[uint64]bool{}
	for node, x := range issuers {
		busy[node] = x.busy.Load() // before the listing, which must not precede the node's last entry
	}
	list := r.Shard.ListUnconfirmed()
	byNode := map[uint64][]keyspace.Unconfirmed{}
	for _, u := range list {
		node := u.Receipt.Ticket().Node
		byNode[node] = append(byNode[node], u)
		if issuers[node] == nil {
			issuers[node] = &issuer{node: node}
		}
	}
	for _, node := range slices.Sorted(maps.Keys(issuers)) {
		x, notes := issuers[node], byNode[node]
		switch {
		case busy[node]:
		case len(notes) == 0 && len(x.confirmed) == 0:
			delete(issuers, node)
		case !time.Now().Before(x.retryAt):
			x.busy.Store(true)
			rounds.Go(func() {
				defer x.busy.Store(false)
				if !r.resolve(ctx, x, notes) {
					x.retryAt = time.Now().Add(retryDelay)
				}
			})
		}
	}
	return len(list)
}

// resolve is one round for all notes of one node. It returns false if the next round should be delayed.
func (r *Resolver) resolve(ctx context.Context, x *issuer, notes []keyspace.Unconfirmed) bool {
	report, answered := r.ask(ctx, x, notes)
	if !answered && (ctx.Err() != nil || !x.isSilent()) {
		return false
	}
	isDelivered, isPending := setOf(report.Delivered), setOf(report.Pending)
	var delivered, lost []keyspace.Unconfirmed
	for _, u := range slices.Backward(notes) { // the last pop is undone first
		switch number := u.Receipt.Ticket().Number; {
		case isDelivered.has(number):
			delivered = append(delivered, u)
		case !isPending.has(number):
			lost = append(lost, u)
		}
	}
	deleted, err := r.confirm(ctx, delivered)
	if err != nil {
		return false
	}
	// Otherwise a ticket may still have notes in the shard to which its slot is migrating.
	if deleted == int64(len(delivered)) {
		x.confirmed = report.Delivered
	}
	for part := range slices.Chunk(lost, maxReturnsPerEntry) {
		if !r.Shard.MayResolve() {
			return false
		}
		returned, err := r.propose(ctx, command.RedeliverArgs, part)
		if err != nil || returned == 0 {
			return false
		}
		r.Returned(returned, !answered)
	}
	return true
}

// confirm deletes notes, and returns how many of them existed. It proposes all of its entries at once, because each would
// otherwise wait behind the pops that have arrived since the previous one.
func (r *Resolver) confirm(ctx context.Context, notes []keyspace.Unconfirmed) (int64, error) {
	parts := slices.Collect(slices.Chunk(notes, maxNotesPerEntry))
	faults := make([]error, len(parts))
	var deleted atomic.Int64
	var proposals sync.WaitGroup
	for i, part := range parts {
		proposals.Go(func() {
			var n int64
			n, faults[i] = r.propose(ctx, command.ConfirmArgs, part)
			deleted.Add(n)
		})
	}
	proposals.Wait()
	return deleted.Load(), errors.Join(faults...)
}

// ask queries a node about the tickets of its notes, oldest first, and reports whether it has answered.
func (r *Resolver) ask(ctx context.Context, x *issuer, notes []keyspace.Unconfirmed) (all cluster.DeliveryReport, answered bool) {
	forget := x.confirmed
	x.confirmed = nil
	for len(notes) > 0 || len(forget) > 0 {
		q := cluster.DeliveryQuery{Node: x.node, Forget: forget[:min(len(forget), maxNotesPerEntry)]}
		for _, u := range notes[:min(len(notes), maxNotesPerEntry)] {
			q.Tickets = append(q.Tickets, u.Receipt.Ticket().Number)
		}
		notes, forget = notes[len(q.Tickets):], forget[len(q.Forget):]
		report, ok := r.query(ctx, x, q)
		if !ok {
			return cluster.DeliveryReport{}, false
		}
		all.Pending = append(all.Pending, report.Pending...)
		all.Delivered = append(all.Delivered, report.Delivered...)
	}
	return all, true
}

// query sends one query, and counts its failure against the node.
func (r *Resolver) query(ctx context.Context, x *issuer, q cluster.DeliveryQuery) (report cluster.DeliveryReport, answered bool) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	if x.failures == 0 {
		x.failingSince = time.Now()
	}
	report, err := r.Ask(ctx, q)
	if err != nil {
		x.failures++
		return cluster.DeliveryReport{}, false
	}
	x.failures = 0
	return report, true
}

func (x *issuer) isSilent() bool {
	return x.failures >= minFailures && time.Since(x.failingSince) >= silenceTimeout
}

func setOf(numbers []uint64) ticketSet {
	set := make(ticketSet, len(numbers))
	for _, number := range numbers {
		set[number] = struct{}{}
	}
	return set
}

// propose logs one command for each run of notes with the same key, and returns the sum of the replies.
func (r *Resolver) propose(ctx context.Context, encode func(string, []keyspace.Receipt) [][]byte, notes []keyspace.Unconfirmed) (int64, error) {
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
