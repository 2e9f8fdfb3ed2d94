package vector

import (
	"errors"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2"

	"github.com/larder-db/larder/internal/kv"
)

// A loader reads partitions through the cache, one at a time. It must be released after use.
type loader struct {
	key    []byte
	ids    []uint32
	pinned io.Closer // Pebble's buffer for the last partition
}

// load returns the rows of p, dead or live, and their IDs. They are read-only, and valid until the next call or release.
func (l *loader) load(r kv.Reader, p *partition) (matrix, []uint32, error) {
	l.release()
	owner := p.cached.owner
	size := int(p.slots) * owner.stride()
	if c := owner.cache.get(p.cached); c != nil && len(c.rows) >= size {
		return owner.matrix(c.rows[:size]), c.ids[:p.slots], nil
	}
	l.key = owner.key(l.key, rowsKey, p.id)
	value, closer, err := r.Get(l.key)
	if err != nil && !errors.Is(err, pebble.ErrNotFound) {
		return matrix{}, nil, err
	}
	l.pinned = closer
	if len(value) != size {
		return matrix{}, nil, fmt.Errorf("%w: partition %d has %d bytes, expected %d", ErrCorrupt, p.id, len(value), size)
	}
	rows := owner.matrix(value)
	l.ids = resize(l.ids, int(p.slots))
	for i := range l.ids {
		if !rows.trailer(i).valid() {
			return matrix{}, nil, fmt.Errorf("%w: row %d of partition %d is invalid", ErrCorrupt, i, p.id)
		}
		l.ids[i] = rows.trailer(i).id()
	}
	owner.cache.offer(p.cached, rows)
	return rows, l.ids, nil
}

func (l *loader) release() {
	if l.pinned != nil {
		l.pinned.Close() // only releases memory; Get has reported any error
		l.pinned = nil
	}
}
