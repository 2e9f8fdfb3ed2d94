// Package batchreads limits the reads that one connection has in unfinished batches. It judges a read by its work:
//
//	quick   Apply answers it. It counts toward maxQuickBytes.
//	cold    Its keys are fetched while the batch commits. If they arrive too late, it continues like a long read.
//	long    Apply captures a view of its position (engine/batch_reads.go), and a worker builds the reply.
//
// Scripts and commands such as SCAN do not name their keys. They count as cold until one of them has needed no view.
//
// Invariants:
//
//   - A cold or long read reserves a view before it joins a batch, because later commands cannot be taken back once Apply finds
//     none free. It counts toward maxViewBytes until it has its reply.
//   - Each Ticket is settled once. A reservation then either passes to the captured read, which ends it by closing its view, or
//     returns to the shard.
//   - A connection without reads in batches has used none of its Budget, and so can add any quick read.
package batchreads

import (
	"math"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/invariants"
)

const (
	// maxQuickBytes limits the work of quick reads, because a batch builds all their replies at once.
	maxQuickBytes = 8 << 20
	// maxViewBytes is the size of the keys of cold and long reads from which a connection adds no further ones. It limits the replies
	// that workers build before the client has read any.
	maxViewBytes = 8 << 20
)

// Views limits the views of a shard. *engine.Engine implements it.
type Views interface {
	ReserveView() bool
	ReleaseView()
}

// Budget is the account of one connection. Only its loop may use it. The zero value is empty.
type Budget struct {
	quickBytes      int64 // of the unsettled tickets without a view; never negative
	viewBytes       int64 // of the tickets with a view that have not ended; never negative
	unnamedAreQuick bool  // the latest Unnamed read has needed no view
}

// Ticket is the share of a Budget that one read holds. The zero value is that of a read that was added without limits.
type Ticket struct {
	bytes int32 // a larger cost exceeds the limits all the same
	kind  Kind
	state ticketState
}

type ticketState uint8

const (
	inBatch  ticketState = iota
	captured             // a worker is answering the read
	ended
)

// View returns the read's use of a view in Apply.
func (t *Ticket) View() engine.ViewUse {
	switch t.kind {
	case Quick:
		return engine.NoView
	case Long:
		return engine.ViewAlways
	}
	return engine.ViewIfCold
}

// IsEmpty reports whether no read holds a share.
func (b *Budget) IsEmpty() bool { return b.quickBytes == 0 && b.viewBytes == 0 }

// Take takes the share of a read, and reports whether it is within the limits.
func (b *Budget) Take(views Views, cost Cost) (_ Ticket, ok bool) {
	t := Ticket{bytes: int32(min(cost.Bytes, math.MaxInt32)), kind: cost.Kind}
	if t.kind == Quick {
		if !b.fitsQuick(cost.Bytes) {
			return Ticket{}, false
		}
		b.quickBytes += int64(t.bytes)
		return t, true
	}
	if b.viewBytes >= maxViewBytes || !views.ReserveView() {
		return Ticket{}, false
	}
	b.viewBytes += int64(t.bytes)
	return t, true
}

func (b *Budget) fitsQuick(bytes int64) bool {
	return b.quickBytes == 0 || b.quickBytes+bytes <= maxQuickBytes
}

// Settle is called when the read's batch has completed. If Apply has captured the read, End must follow.
func (b *Budget) Settle(views Views, t *Ticket, isCaptured bool) {
	if t.kind == Unnamed || t.kind == Quick && isCaptured {
		b.unnamedAreQuick = !isCaptured
	}
	if !isCaptured {
		b.Cancel(views, t)
		return
	}
	invariants.Check(t.state == inBatch, "a read in a batch is settled twice")
	t.state = captured
	if t.kind == Quick {
		b.giveBack(t)
	}
}

// Cancel returns the share of a read that has not been captured.
func (b *Budget) Cancel(views Views, t *Ticket) {
	invariants.Check(t.state == inBatch, "the reservation of a view is released twice")
	t.state = ended
	if t.kind != Quick {
		views.ReleaseView()
	}
	b.giveBack(t)
}

// End returns the share of a captured read that has its reply, or will get none.
func (b *Budget) End(t *Ticket) {
	invariants.Check(t.state == captured, "a read ends without a view")
	t.state = ended
	b.giveBack(t)
}

func (b *Budget) giveBack(t *Ticket) {
	if t.kind == Quick {
		b.quickBytes -= int64(t.bytes)
	} else {
		b.viewBytes -= int64(t.bytes)
	}
	t.bytes = 0
	invariants.Check(b.quickBytes >= 0 && b.viewBytes >= 0, "reads in batches return more than they have taken")
}
