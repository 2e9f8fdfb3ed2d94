package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
)

// ErrBusy means that a shard cannot accept slots or records at the moment. Nothing was applied, and the migration waits
// if it can.
var ErrBusy = errors.New("the shard cannot accept slots now")

// busyError is an ErrBusy with a reason.
type busyError struct{ reason string }

func (b busyError) Error() string        { return b.reason }
func (b busyError) Is(target error) bool { return target == ErrBusy }

// Busy returns an error with a formatted message that matches ErrBusy.
func Busy(format string, args ...any) error { return busyError{fmt.Sprintf(format, args...)} }

// Receives returns an ErrBusy unless a shard with the given number of voters may receive a migration's slots. Its
// quorum must be as large as that of a fully replicated shard, as far as there are enough nodes; a recently added shard
// may still have a single replica. A migration past the copying state never waits.
func (d *Document) Receives(migration uint64, shard uint32, voters int) error {
	m, s := d.Migration(migration), d.Shard(shard)
	switch {
	case m == nil || s == nil:
		return Busy("migration %d is not known to the target yet", migration)
	case m.State != MigrationCopying:
		return nil
	}
	want := VotersOf(min(d.ReplicationFactor, len(d.upNodes())))
	if s.Pinned {
		want = d.VotersIn(s)
	}
	if quorum := want/2 + 1; voters/2+1 < quorum {
		return Busy("shard %d has %d of %d voters", shard, voters, want)
	}
	return nil
}

// The shortest and the longest delay before a busy shard is tried again.
const (
	minBusyRetryDelay = 5 * time.Millisecond
	busyRetryDelay    = 100 * time.Millisecond
)

// Waits returns why the migration is currently waiting, or "" if it is not.
func (g *Migrator) Waits() string {
	if why := g.waitReason.Load(); why != nil {
		return *why
	}
	return ""
}

// waitWhileBusy sleeps before a busy shard is tried again. It returns an error instead if the slots are frozen or the
// migration should stop.
func (r *migrationRun) waitWhileBusy(ctx context.Context, cause error, delay time.Duration) error {
	if r.frozen {
		return cause
	}
	why := strings.ToValidUTF8(cause.Error(), "")
	r.migrator.waitReason.Store(&why)
	timer := time.NewTimer(delay)
	defer timer.Stop()
	select {
	case <-timer.C:
		return r.checkStillWanted()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
