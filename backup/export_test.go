package backup

import "context"

// OpenAtOnce is Open for a place that does not rest after a failure.
func OpenAtOnce(ctx context.Context, b Bucket) (*Place, error) { return open(ctx, b, 1) }

// NextFile is the number of the next temporary file.
func (f *Folder) NextFile() uint64 { return f.tempCounter.Load() }

// PutBackup stores a backup of which only the manifest is right: its parts have the sizes that it says.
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

// CreateAtOnce is Create for a place that does not rest after a failure.
func CreateAtOnce(ctx context.Context, b Bucket) (*Place, error) { return create(ctx, b, nil, 1) }
