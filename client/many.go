package client

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"
)

// ManyLoader loads the values for several IDs at once. An ID that is missing from the result does not exist. The
// context is like that of a Loader.
type ManyLoader[T any] func(ctx context.Context, ids []string) (map[string]T, error)

// GetMany returns the values for ids, omitting those that do not exist. It passes the missing IDs to load in a batch,
// and waits for values that other callers are loading.
//
// After an error from the loader or the context, it also returns the values that were available.
func (c *Cache[T]) GetMany(ctx context.Context, ids []string, load ManyLoader[T]) (map[string]T, error) {
	m := &getManyCall[T]{cache: c, load: load, values: map[string]T{}}
	for _, id := range ids {
		if c.near != nil {
			if value, ok := c.near.get(id); ok {
				c.countOrigin(ctx, fromNear)
				m.values[id] = value
				continue
			}
		}
		m.missing = append(m.missing, id)
	}
	slices.Sort(m.missing)
	m.missing = slices.Compact(m.missing)
	if err := ctx.Err(); err != nil || len(m.missing) == 0 {
		return m.values, err
	}
	// Replies may grant leases, which must be filled or released even if the caller cancels.
	known := maps.Clone(m.values)
	detached := context.WithoutCancel(ctx)
	answered := make(chan error, 1)
	if !c.db.work.startDetachable(func(leave func()) { m.leave = leave; m.run(detached, answered) }) {
		return known, ErrClosed
	}
	select {
	case err := <-answered:
		return m.values, err
	case <-ctx.Done():
		return known, ctx.Err()
	}
}

// getManyCall is the state of one GetMany. Its goroutine owns values until it has sent the result.
type getManyCall[T any] struct {
	cache        *Cache[T]
	load         ManyLoader[T]
	values       map[string]T
	missing      []string      // IDs
	stale        []leasedID    // stale values, to be reloaded after the result is sent
	pendingFills []fillRequest // loaded values that are not yet sent to the server
	leave        func()        // stops Close from waiting for a loader that ignores its context
}

// leasedID is an ID whose value this process must load. The token is 0 if it has no lease.
type leasedID struct {
	id    string
	token int64
}

// run loads the values for which it gets leases, and polls for those that other callers are loading, until none is
// missing. After sending the result it stores the loaded values and reloads the stale ones.
func (m *getManyCall[T]) run(ctx context.Context, answered chan<- error) {
	c := m.cache
	var err error
	until := time.Now().Add(c.keep.Wait)
	for wait := time.Millisecond; ; wait = min(2*wait, maxBackoff/10) {
		late := time.Now().After(until) || c.db.work.ctx.Err() != nil
		mine := m.fetchMissing(ctx, late)
		if len(mine) > 0 {
			err = m.loadBatch(ctx, mine, m.values)
		}
		if err != nil || len(m.missing) == 0 {
			break
		}
		m.flushFills(ctx) // before sleeping, because other callers may be waiting for these
		sleep(c.db.work.ctx, wait)
	}
	due := m.stale
	answered <- err // the caller owns m.values from here on
	m.flushFills(ctx)
	if len(due) > 0 {
		_ = m.loadBatch(ctx, due, nil)
		m.flushFills(ctx)
	}
}

// fetchMissing fetches the missing IDs, and returns those that this process must load now. If late is set, that is
// every ID that is still missing.
func (m *getManyCall[T]) fetchMissing(ctx context.Context, late bool) (mine []leasedID) {
	keys := make([]string, len(m.missing))
	for i, id := range m.missing {
		keys[i] = m.cache.prefix + id
	}
	var missing []string
	for i, s := range m.cache.fetchValues(ctx, keys...) {
		id := m.missing[i]
		from := s.state
		switch {
		case s.err == nil:
			m.values[id] = s.value
			if s.token != 0 {
				m.stale = append(m.stale, leasedID{id, s.token})
			}
		case errors.Is(s.err, ErrNone):
		case errors.Is(s.err, errUnreadable) && !late:
			m.cache.discard(ctx, keys[i])
			missing = append(missing, id)
			continue
		case s.err == errMissing && s.token == 0 && s.left != 0 && !late:
			missing = append(missing, id)
			continue
		default:
			mine = append(mine, leasedID{id, s.token})
			if from = fromLoader; s.token == 0 {
				from = fromUnleased
			}
		}
		m.cache.countOrigin(ctx, from)
	}
	m.missing = missing
	return mine
}

// loadBatch calls the loader and adds the results to values, unless that is nil. It queues the results that have a
// lease for flushFills. It returns the loader's error or an encoding error.
func (m *getManyCall[T]) loadBatch(ctx context.Context, mine []leasedID, values map[string]T) error {
	ids := make([]string, len(mine))
	unleased := false
	for i, l := range mine {
		ids[i] = l.id
		unleased = unleased || l.token == 0
	}
	options := m.cache.newLoadOptions()
	found, err := callLoader(ctx, m.cache, unleased, options, m.leave, func(ctx context.Context) (map[string]T, error) { return m.load(ctx, ids) })
	for _, l := range mine {
		f := fillRequest{key: m.cache.prefix + l.id, token: l.token}
		value, ok := found[l.id]
		failure := err
		if err == nil && !ok {
			failure = ErrNone
		}
		failure = m.cache.prepareFill(&f, value, failure, options)
		if failure == nil && values != nil {
			values[l.id] = value
		}
		if failure != nil && !errors.Is(failure, ErrNone) {
			err = failure
		}
		if l.token != 0 {
			m.pendingFills = append(m.pendingFills, f)
		}
	}
	return err
}

// flushFills sends the queued results to the server, and ignores errors.
func (m *getManyCall[T]) flushFills(ctx context.Context) {
	if len(m.pendingFills) > 0 {
		m.cache.fill(ctx, m.pendingFills...)
		m.pendingFills = nil
	}
}
