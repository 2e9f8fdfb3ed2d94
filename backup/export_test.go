package backup

import (
	"context"
	"time"
)

// OpenWithoutBackoff is like Open, but retries failed operations without a delay.
func OpenWithoutBackoff(ctx context.Context, b Bucket) (*Location, error) { return open(ctx, b, 1) }

// NextTempNumber returns the counter from which temporary files are named.
func (f *Folder) NextTempNumber() uint64 { return f.tempCounter.Load() }

// PutBackup stores a fake backup: the manifest m, and zero-filled parts of the sizes that it lists.
func PutBackup(ctx context.Context, b Bucket, m *Manifest) error {
	text, err := m.encode()
	if err != nil {
		return err
	}
	for _, s := range m.Shards {
		for i, part := range s.Parts {
			if err := b.Put(ctx, partName(m.dir(), s.ID, i), make([]byte, part.Size), true); err != nil {
				return err
			}
		}
		for _, part := range s.Log {
			if err := b.Put(ctx, shardDir(m.dir(), s.ID)+"/"+part.Name, make([]byte, part.Size), true); err != nil {
				return err
			}
		}
	}
	return b.Put(ctx, m.dir()+"/"+manifestName, text, true)
}

// CreateWithoutBackoff is like Create, but retries failed operations without a delay.
func CreateWithoutBackoff(ctx context.Context, b Bucket) (*Location, error) {
	return create(ctx, b, nil, 1)
}

// PutClockError stores e as a leader below feature level 9 did.
func (p *Location) PutClockError(ctx context.Context, clusterID string, e *ClockError) error {
	return p.bucket.put(ctx, e.name(clusterID), []byte{'\n'})
}

// PruneComplete is PruneCompleteSince without an earlier run.
func (p *Location) PruneComplete(ctx context.Context, clusterID string, now, before time.Time) error {
	return p.PruneCompleteSince(ctx, clusterID, time.Time{}, now, before)
}

// PutCompleteWithUsers stores a complete restore point together with the cluster's users, each as a metadata.User.Line.
func (p *Location) PutCompleteWithUsers(ctx context.Context, clusterID string, m RestorePoint, users [][]byte) error {
	if err := p.SetUsers(&m, users); err != nil {
		return err
	}
	return p.PutComplete(ctx, clusterID, m)
}
