package replica

import "github.com/larder-db/larder/internal/sys/uncached"

// ScrubNext verifies the next table of the indexes, as uncached.Tables.VerifyNext does. Damaged indexes are rebuilt.
func (r *Replica) ScrubNext(c *uncached.Cursor, pace func(bytes int) error) (more bool, damage, err error) {
	s := r.store.Load()
	if s == nil {
		return false, nil, nil
	}
	if more, damage, err = s.ScrubNext(c, pace); damage != nil {
		select {
		case r.queue.wake <- struct{}{}:
		default:
		}
	}
	return more, damage, err
}
