package redelivery

import (
	"context"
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

	maxNotesPerRound   = 16384
	maxReturnsPerRound = 1024 // notes
)

// Shard is what a Resolver needs of a replica.
type Shard interface {
	// MayResolve reports whether the replica leads, and may write on its own initiative.
	MayResolve() bool
	// ListUnconfirmed is keyspace.Keyspace.ListUnconfirmed.
	ListUnconfirmed(limit int) []keyspace.Unconfirmed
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
	for range background.Every(ctx, pollInterval, first) {
		if !r.Shard.MayResolve() {
			return
		}
		r.startRounds(ctx, issuers, &rounds)
		if len(issuers) > 0 {
			lastWork = time.Now()
		} else if time.Since(lastWork) >= idleTimeout {
			return
		}
	}
}

// startRounds starts a round for each node that needs one, and removes the issuers without work.
func (r *Resolver) startRounds(ctx context.Context, issuers map[uint64]*issuer, rounds *sync.WaitGroup) {
	busy := map[uint64]bool{}
	for node, x := range issuers {
		busy[node] = x.busy.Load() // before the listing, which must not precede the node's last entry
	}
	list := r.Shard.ListUnconfirmed(maxNotesPerRound)
	complete := len(list) < maxNotesPerRound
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
				if !r.resolve(ctx, x, notes, complete) {
					x.retryAt = time.Now().Add(retryDelay)
				}
			})
		}
	}
}

// resolve is one round for the notes of one node. complete reports that they are all of its notes. It returns false if the
// next round should be delayed.
func (r *Resolver) resolve(ctx context.Context, x *issuer, notes []keyspace.Unconfirmed, complete bool) bool {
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
		case !isPending.has(number) && len(lost) < maxReturnsPerRound:
			lost = append(lost, u)
		}
	}
	deleted, err := r.propose(ctx, command.ConfirmArgs, delivered)
	if err != nil {
		return false
	}
	// Otherwise a ticket may still have notes, here or in the shard to which its slot is migrating.
	if complete && deleted == int64(len(delivered)) {
		x.confirmed = report.Delivered
	}
	returned, err := r.propose(ctx, command.RedeliverArgs, lost)
	if returned > 0 {
		r.Returned(returned, !answered)
	}
	return err == nil && (len(lost) == 0 || returned > 0)
}

// ask queries a node about the tickets of its notes, and reports whether it has answered.
func (r *Resolver) ask(ctx context.Context, x *issuer, notes []keyspace.Unconfirmed) (cluster.DeliveryReport, bool) {
	q := cluster.DeliveryQuery{Node: x.node, Forget: x.confirmed}
	x.confirmed = nil
	for _, u := range notes {
		q.Tickets = append(q.Tickets, u.Receipt.Ticket().Number)
	}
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
	if len(notes) == 0 {
		return 0, nil
	}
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
