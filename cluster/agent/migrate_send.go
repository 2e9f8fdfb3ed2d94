package agent

import (
	"context"
	"fmt"

	"github.com/larder-db/larder/cluster/control"
)

// While the target commits and applies the entries of one read, the source makes the next read. Only one entry is in flight,
// because the target rejects an import that overtakes its predecessor, after having logged it.

// importEntry is an entry of import commands.
type importEntry struct {
	commands [][][]byte
	imports  int // the first commands; any others are steps
	bytes    int // of the records
}

// importBatch is a sequence of entries on its way to the target.
type importBatch struct {
	entries []importEntry
	bytes   int // of all records

	done            chan struct{} // closed once the following fields are final
	pendingRemovals int64
	stepReplies     []control.LogReply // of the last entry
	err             error
}

// startBatch begins to propose a batch to the target, once the previous one has been applied.
func (r *migrationRun) startBatch(ctx context.Context, b *importBatch) error {
	if err := r.awaitBatch(); err != nil {
		return err
	}
	b.done, b.pendingRemovals, r.inFlight = make(chan struct{}), r.pendingRemovals, b
	if !r.migrator.opts.ReadAhead || b.bytes > 4*r.migrator.opts.Entry { // hold only one oversized batch at a time
		r.sendBatch(ctx, b)
		return r.awaitBatch()
	}
	go r.sendBatch(ctx, b) // awaitBatch waits for it
	return nil
}

// sendBatch proposes a batch's entries one after the other, until one fails.
func (r *migrationRun) sendBatch(ctx context.Context, b *importBatch) {
	defer close(b.done)
	for _, e := range b.entries {
		var replies []control.LogReply
		if replies, b.err = r.propose(ctx, r.target, e.commands...); b.err != nil {
			return
		}
		if e.imports > 0 {
			b.pendingRemovals = replies[e.imports-1].FirstNumber()
		}
		b.stepReplies = replies[e.imports:]
		r.migrator.sent.Add(int64(e.bytes))
	}
}

// awaitBatch waits for the batch in flight, if there is one, and updates pendingRemovals and stepReplies from its replies.
func (r *migrationRun) awaitBatch() error {
	b := r.inFlight
	if b == nil {
		return nil
	}
	<-b.done
	r.inFlight, r.pendingRemovals, r.stepReplies = nil, b.pendingRemovals, b.stepReplies
	if b.err != nil {
		return fmt.Errorf("send records: %w", b.err)
	}
	return nil
}
