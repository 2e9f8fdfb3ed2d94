package cluster

import (
	"context"
	"fmt"
)

// While the target commits and applies an entry, the source reads the next one. Only one entry is in flight, because the
// target rejects an import that overtakes its predecessor, after having logged it.

// importEntry is an entry of import commands on its way to the target.
type importEntry struct {
	commands [][][]byte
	imports  int // the first commands; any others are steps
	bytes    int // of the records

	done    chan struct{} // closed once replies and err are set
	replies []LogReply
	err     error
}

// startEntry proposes an entry to the target, once the previous one has been applied.
func (r *migrationRun) startEntry(ctx context.Context, e *importEntry) error {
	if err := r.awaitEntry(); err != nil {
		return err
	}
	e.done, r.inFlight = make(chan struct{}), e
	send := func() {
		defer close(e.done)
		e.replies, e.err = r.propose(ctx, r.target, e.commands...)
	}
	if !r.migrator.opts.ReadAhead || e.bytes > 4*r.migrator.opts.Entry { // hold only one oversized record at a time
		send()
		return r.awaitEntry()
	}
	go send() // awaitEntry waits for it
	return nil
}

// awaitEntry waits for the entry in flight, if there is one, and updates pendingRemovals from its replies.
func (r *migrationRun) awaitEntry() error {
	e := r.inFlight
	if e == nil {
		return nil
	}
	<-e.done
	if r.inFlight = nil; e.err != nil {
		return fmt.Errorf("send records: %w", e.err)
	}
	if e.imports > 0 {
		r.pendingRemovals = e.replies[e.imports-1].firstNumber()
	}
	r.migrator.sent.Add(int64(e.bytes))
	return nil
}
