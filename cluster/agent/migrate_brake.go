package agent

import (
	"context"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
)

// Receives returns an ErrBusy unless a shard with the given number of voters may receive a migration's slots. Its
// quorum must be as large as that of a fully replicated shard, as far as there are enough nodes; a recently added shard
// may still have a single replica. A migration past the copying state never waits.
func Receives(d *metadata.Cluster, migration uint64, shard uint32, voters int) error {
	m, s := d.Migration(migration), d.Shard(shard)
	switch {
	case m == nil || s == nil:
		return control.Busy("migration %d is not known to the target yet", migration)
	case m.State != metadata.MigrationCopying:
		return nil
	}
	want := metadata.VotersOf(min(d.ReplicationFactor, len(d.UpNodes())))
	if s.Pinned {
		want = d.VotersIn(s)
	}
	if quorum := want/2 + 1; voters/2+1 < quorum {
		return control.Busy("shard %d has %d of %d voters", shard, voters, want)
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
