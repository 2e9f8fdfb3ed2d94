package redelivery

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/platform/background"
)

const (
	// pollInterval is the time between two queries to a node. If it crashes, the deliveries of up to twice that time are repeated,
	// unless a later pop has confirmed them.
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
	// restartTimeout replaces silenceTimeout for tickets with AtMostOnce, unless the node has left the cluster. Only the node can
	// tell whether their elements may return, and it still can after a crash.
	restartTimeout = 5 * time.Minute

	// A round covers all notes of a node that are not parked, so that it keeps pace with the pops. It handles them in pieces of
	// maxNotesPerEntry.
	maxNotesPerEntry   = 16384
	maxReturnsPerEntry = 1024 // notes
	// maxConfirmations limits the entries that a round has in flight. Each waits behind the pops that are queued for the log.
	maxConfirmations = 8
	// minParked is the number of pending notes in a piece from which they are parked. Parking delays their outcome by a round.
	minParked = 64
	// maxPostponements limits the consecutive rounds that return nothing for the sake of the order; see round.noteChanges.
	maxPostponements = 2
)

// ErrUnknownNode is the error of Resolver.Ask for a node that is not in the cluster.
var ErrUnknownNode = errors.New("the node of the tickets is not in the cluster")

// Shard is what a Resolver needs of a replica.
type Shard interface {
	// MayResolve reports whether the replica leads, and may write on its own initiative.
	MayResolve() bool
	// Index returns the shard's notes.
	Index() *keyspace.PopIndex
	// Previous is keyspace.Keyspace.PreviousUnconfirmed, which lists only whole pops.
	Previous(at *keyspace.PopCursor, limit int) []keyspace.PopNote
	// Fetch loads cold notes, so that Apply need not wait for them.
	Fetch(notes []keyspace.PopNote)
	// Propose logs a batch, and waits until it is applied.
	Propose(ctx context.Context, b *engine.Batch) error
}

// Resolver confirms or returns the unconfirmed elements of one shard.
type Resolver struct {
	Shard Shard
	// Ask sends a query to the node that it names.
	Ask func(ctx context.Context, q control.DeliveryQuery) (control.DeliveryReport, error)
	// Returned is called with the number of elements that an entry has returned. silent reports that their node has not answered.
	Returned func(elements int64, silent bool)
	// Doubted is called with the number of a key's notes that were deleted although their client may lack the elements.
	Doubted func(db int, key string, notes int64)
}

// issuer is the state of the queries to one node. While busy is set, it belongs to the goroutine of a round.
type issuer struct {
	node uint64
	busy atomic.Bool

	newest        keyspace.PopNote // at the previous poll
	confirmed     []uint64         // tickets that the node may forget
	position      uint64           // in the node's journal
	postponements int              // consecutive
	failures      int              // consecutive
	failingSince  time.Time
	hasLeft       bool // the last failure was ErrUnknownNode
	retryAt       time.Time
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
	withNotes := r.Shard.Index().Nodes()
	for _, node := range withNotes {
		if issuers[node] == nil {
			issuers[node] = &issuer{node: node, position: unknownPosition}
		}
	}
	for _, node := range slices.Sorted(maps.Keys(issuers)) {
		switch x := issuers[node]; {
		case x.busy.Load():
		case len(x.confirmed) == 0 && !slices.Contains(withNotes, node):
			delete(issuers, node)
		case !r.needsRound(x):
		case !time.Now().Before(x.retryAt):
			x.busy.Store(true)
			rounds.Go(func() {
				defer x.busy.Store(false)
				if !(&round{Resolver: r, issuer: x}).run(ctx) {
					x.retryAt = time.Now().Add(retryDelay)
				}
			})
		}
	}
}

// needsRound reports whether a node has a note that has outlasted a poll, or tickets to forget. Busy workers confirm their notes sooner
// than that. A round would only find those whose next pop is in the log, and add an entry.
func (r *Resolver) needsRound(x *issuer) bool {
	oldest, newest := r.Shard.Index().Span(x.node)
	hasOutlasted := bytes.Compare(oldest.Receipt[:], x.newest.Receipt[:]) <= 0
	x.newest = newest
	return hasOutlasted || len(x.confirmed) > 0
}

// query sends one query, and counts its failure against the node.
func (r *Resolver) query(ctx context.Context, x *issuer, q control.DeliveryQuery) (report control.DeliveryReport, answered bool) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	if x.failures == 0 {
		x.failingSince = time.Now()
	}
	report, err := r.Ask(ctx, q)
	if err != nil {
		x.failures++
		x.hasLeft = errors.Is(err, ErrUnknownNode)
		return control.DeliveryReport{}, false
	}
	x.failures = 0
	return report, true
}

func (x *issuer) isSilent() bool {
	return x.failures >= minFailures && time.Since(x.failingSince) >= silenceTimeout
}

// mayRestart reports whether a silent node is still expected to answer.
func (x *issuer) mayRestart() bool { return !x.hasLeft && time.Since(x.failingSince) < restartTimeout }
