package index

import (
	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/larder-db/larder/internal/sys/uncached"
	"github.com/larder-db/larder/search/vector"
)

// ScrubNext verifies the next table, as uncached.Tables.VerifyNext does. Damage fails the Store. It may run concurrently
// with the writer and with Close.
func (s *Store) ScrubNext(c *uncached.Cursor, pace func(bytes int) error) (more bool, damage, err error) {
	tables := uncached.Tables{
		FS: s.options.FS, Dir: s.options.Dir, Reader: sstable.ReaderOptions{Merger: vector.Merger},
		List: func() ([][]pebble.SSTableInfo, error) {
			v, err := s.View()
			if err != nil {
				return nil, err
			}
			defer v.Release()
			if err := v.Enter(); err != nil {
				return nil, err
			}
			defer v.Leave()
			return s.db.SSTables()
		},
	}
	more, damage, err = tables.VerifyNext(c, pace)
	s.fail(damage)
	return more, damage, err
}
