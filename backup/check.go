package backup

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/snapshot"
)

// Verify reads the whole backup as a restore would, checks it against the manifest and discards the data. It returns
// b.Fault if that is set.
func (b *Backup) Verify(ctx context.Context) error {
	if b.Fault != nil {
		return b.Fault
	}
	for i := range b.Manifest.Shards {
		if err := b.verifyShard(ctx, &b.Manifest.Shards[i]); err != nil {
			return fmt.Errorf("shard %d: %w", b.Manifest.Shards[i].ID, err)
		}
	}
	return nil
}

// verifyShard checks one shard's snapshot stream and reads the log chunks that the backup holds for it.
func (b *Backup) verifyShard(ctx context.Context, s *Shard) (err error) {
	stream := b.Open(ctx, s)
	defer func() { err = errors.Join(err, stream.Close()) }()
	h, totals, err := snapshot.Verify(stream)
	if err != nil {
		return err
	}
	if _, err := keyspace.SummarizeState(h.State); err != nil {
		return err
	}
	same := h.Cluster == b.Cluster && h.Shard == s.ID && h.Index == s.Index && h.Term == s.Term && h.Seed == b.Manifest.Metadata.Seed &&
		totals.Records == s.Records && totals.Bytes == s.Bytes && hex.EncodeToString(totals.Digest[:]) == s.Digest
	if !same {
		return fmt.Errorf("%w: the parts do not match the manifest", ErrDamaged)
	}
	log, err := b.Manifest.logOf(s)
	for i := range log {
		if _, e := b.location.ReadLog(ctx, &log[i]); e != nil {
			return e
		}
	}
	return err
}
