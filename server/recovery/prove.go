package recovery

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/server/datadir"
)

// ErrDiffers means that replaying the archived log on one backup does not reproduce the next backup.
var ErrDiffers = errors.New("the log does not lead from one backup to the next")

// Prove rebuilds the newest intact backup from the previous one and the archived log, and compares the digests of the
// client-visible data. It processes one shard at a time in temporary directories below dir. It calls onVerified for
// each shard that matches, with the number of entries replayed. A shard whose keys are omitted is only replayed.
func Prove(ctx context.Context, dir string, h *backup.History, log *slog.Logger, onVerified func(shard uint32, entries uint64)) (err error) {
	last, p, err := h.Proof()
	if err != nil {
		return err
	}
	if err := datadir.Create(dir); err != nil {
		return err
	}
	for i := range p.Shards {
		s, want := &p.Shards[i], &last.Manifest.Shards[i]
		rebuilt, err := scratchDigest(ctx, dir, last.Manifest, log, func(e *engine.Engine) error {
			if err := backup.InstallSnapshot(ctx, e, p.Backup, s.State); err != nil {
				return err
			}
			return backup.ApplyEntries(e, p.PlannedEntries(ctx, s), nil)
		})
		if err != nil {
			return fmt.Errorf("backup %s, shard %d: %w", p.Backup.Name, s.State.ID, err)
		}
		if last.Manifest.Metadata.Shard(want.ID).OmitsKeys { // only the replay creates the streams of feeds
			continue
		}
		stored, err := scratchDigest(ctx, dir, last.Manifest, log, func(e *engine.Engine) error { return backup.InstallSnapshot(ctx, e, last, want) })
		if err != nil {
			return fmt.Errorf("backup %s, shard %d: %w", last.Name, s.State.ID, err)
		}
		if rebuilt != stored {
			return fmt.Errorf("%w: from backup %s to %s, shard %d has digest %x instead of %x", ErrDiffers, p.Backup.Name, last.Name, s.State.ID, rebuilt, stored)
		}
		onVerified(s.State.ID, want.Index-s.State.Index)
	}
	return nil
}

// verifyFrontReserve is the address space, in bytes, that is reserved for a shard's front during Prove.
const verifyFrontReserve = 1 << 34

// scratchDigest opens an engine in a temporary directory below dir, lets fill populate it, and returns its digest. It
// removes the directory afterwards.
func scratchDigest(ctx context.Context, dir string, m *backup.Manifest, log *slog.Logger, fill func(*engine.Engine) error) (sum [16]byte, err error) {
	if dir, err = os.MkdirTemp(dir, "larder-check-"); err != nil {
		return sum, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	var broken error
	e, err := engine.Open(engine.Options{
		Store:  store.Options{Dir: dir, Logger: log, Fatal: func(err error) { broken = err }},
		Random: func() uint64 { return m.Metadata.Seed }, Origin: m.Origin(), Budget: restoreFrontBytes, Reserve: verifyFrontReserve, Logger: log,
	})
	if err != nil {
		return sum, err
	}
	defer func() { err = errors.Join(err, e.Close(), broken) }()
	if err := fill(e); err != nil {
		return sum, err
	}
	if err := ctx.Err(); err != nil {
		return sum, err
	}
	return e.Digest()
}
