package invalidate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/larder-db/larder/cmd/transfer"
	"github.com/larder-db/larder/internal/backoff"
)

const (
	// checkInterval is how often a session checks the catalog and stores its position.
	checkInterval = time.Second
	// The delays between polls of the snapshot.
	minPollDelay = 200 * time.Microsecond
	maxPollDelay = 20 * time.Millisecond
	// slowVisibility is how long a commit may stay invisible before the follower logs a warning.
	slowVisibility = 5 * time.Second
	// runningTransactionsTimeout is how long the purge at the start of a session waits for running transactions.
	runningTransactionsTimeout = time.Second
)

// Errors that end a session without being faults.
var (
	errCatalogChanged  = errors.New("the tables or the publication have changed")
	errPositionChanged = errors.New("the position in Larder has changed")
)

// session follows the slot over one set of connections.
type session struct {
	*Follower
	db      database
	cache   *transfer.Cache
	stream  *stream
	catalog *catalog
	origin  origin

	applied   pglogrepl.LSN // all changes before it have been invalidated
	stored    string        // the value of the position's key; empty if the key is missing
	protected bool          // this session has protected that key from eviction
	cacheFull bool          // the last attempt to store the position was refused for lack of space
	snapshot  *snapshot     // the latest one, or nil
	lastCheck time.Time
	// If duePurge is not empty, it is the cause of a purge that must follow the transactions before dueAfter.
	duePurge string
	dueAfter uint32
}

// runSession connects, and follows the slot until ctx ends or an error occurs.
func (f *Follower) runSession(ctx context.Context) (err error) {
	s := &session{Follower: f}
	if s.db, err = openDatabase(ctx, f.source); err != nil {
		return err
	}
	defer closeConn(s.db.conn.PgConn())
	server, err := s.db.readSettings(ctx)
	if err != nil {
		return err
	}
	if s.catalog, err = s.db.readCatalog(ctx, server.version, f.Publication, f.Rules); err != nil {
		return err
	}
	conn, err := s.openReplication(ctx)
	if err != nil {
		return err
	}
	defer closeConn(conn)
	if s.cache, err = f.connectCache(ctx); err != nil { // a follower that cannot delete must not take the slot
		return err
	}
	defer s.cache.Close()
	if err := s.ensureSlot(ctx, conn); err != nil {
		return err
	}
	identifyCtx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	system, err := pglogrepl.IdentifySystem(identifyCtx, conn)
	if err != nil {
		return fmt.Errorf("identify PostgreSQL: %w", err)
	}
	s.origin = origin{System: system.SystemID, Timeline: system.Timeline, Replica: server.replica, Rules: f.rulesHash(), Tables: s.catalog.fingerprint}
	if s.applied, err = s.acquireSlot(ctx, conn); err != nil {
		return err
	}
	s.stream = newStream(conn, s.catalog, s.applied)

	streamCtx, stop := context.WithCancelCause(ctx)
	var receiver sync.WaitGroup
	receiver.Go(func() {
		if err := s.stream.receive(streamCtx); err != nil {
			// The publication did not exist yet, or not all the time, when the slot's changes were made.
			f.slotUnreadable = hasCode(err, codeUndefinedObject)
			stop(err)
		}
	})
	stop(s.applyStream(streamCtx))
	receiver.Wait()
	return context.Cause(streamCtx)
}

// applyStream purges if necessary, and then applies batches until an error occurs.
func (s *session) applyStream(ctx context.Context) error {
	if err := s.resume(ctx); err != nil {
		return err
	}
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	for err := s.checkpoint(ctx); ; {
		if err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-s.stream.ready:
			err = s.apply(ctx, s.stream.take())
		case <-ticker.C:
			err = s.checkpoint(ctx)
		}
	}
}

// resume compares the stored position with the slot, and purges all prefixes if changes may have been missed.
//
// A commit before the slot's start is not in the stream, but may still be invisible. The purge must therefore follow all
// running transactions. If those take long, it runs now, and again after them.
func (s *session) resume(ctx context.Context) (err error) {
	if s.stored, err = s.cache.Get(s.positionKey()); err != nil {
		return err
	}
	server, err := s.db.readSettings(ctx)
	if err != nil {
		return err
	}
	s.Log.Info("following PostgreSQL", "slot", s.Slot, "position", s.applied)
	cause := purgeCause(s.stored, s.origin, s.applied, server.walEnd)
	if cause == "" {
		return nil
	}
	s.status.set(stateFollowing, "purging")
	if server.replica { // a replica decodes only the commits that it has replayed
		return s.purgeAll(cause)
	}
	if s.dueAfter, err = s.db.newTransactionID(ctx); err != nil {
		return err
	}
	s.duePurge = cause
	for end := time.Now().Add(runningTransactionsTimeout); time.Now().Before(end); {
		if err := s.purgeIfDue(ctx); err != nil || s.duePurge == "" {
			return err
		}
		if err := backoff.Sleep(ctx, maxPollDelay); err != nil {
			return err
		}
	}
	s.Log.Warn("PostgreSQL has long transactions; the purge will be repeated when they have ended")
	return s.purgeAll(cause)
}

// purgeIfDue runs the due purge, if there is one and the transactions before it have ended.
func (s *session) purgeIfDue(ctx context.Context) error {
	if s.duePurge == "" {
		return nil
	}
	current, err := s.db.readSnapshot(ctx)
	if err != nil || precedes(current.xmin, s.dueAfter) {
		return err
	}
	cause := s.duePurge
	s.duePurge = ""
	return s.purgeAll(cause)
}

func (s *session) purgeAll(cause string) error {
	causes := map[string]string{}
	for i := range s.Rules {
		causes[s.Rules[i].prefix()] = cause
	}
	return s.purge(causes)
}

// purge purges each prefix of a map from prefixes to causes.
func (s *session) purge(causes map[string]string) error {
	for _, prefix := range minimalPrefixes(slices.Collect(maps.Keys(causes))) {
		began := time.Now()
		deleted, err := s.cache.Purge(prefix)
		if err != nil {
			return fmt.Errorf("purge %q: %w", prefix, err)
		}
		s.status.purges.WithLabelValues(causes[prefix]).Inc()
		s.Log.Info("purged", "prefix", prefix, "cause", causes[prefix], "keys", deleted, "took", time.Since(began).Round(time.Millisecond))
	}
	return nil
}

// apply invalidates the keys of a batch.
func (s *session) apply(ctx context.Context, b batch) error {
	if err := s.awaitVisible(ctx, b.xids); err != nil {
		return err
	}
	if len(b.keys) > 0 {
		if err := s.cache.Delete(b.keys); err != nil {
			return err
		}
		s.status.deletions.Add(float64(len(b.keys)))
	}
	if err := s.purge(b.purges); err != nil {
		return err
	}
	for _, commit := range b.commits {
		s.status.delay.Observe(max(time.Since(commit), 0).Seconds())
	}
	s.applied = max(s.applied, b.end)
	s.status.reached(s.applied)
	return nil
}

// awaitVisible waits until new queries see the transactions. That takes as long as their commits wait for a synchronous
// standby. If the follower itself has become that standby, checkSource ends the wait.
func (s *session) awaitVisible(ctx context.Context, xids []uint32) error {
	began, warned := time.Now(), false
	for polls := 0; ; polls++ {
		if s.snapshot != nil {
			xids = slices.DeleteFunc(xids, s.snapshot.sees)
		}
		if len(xids) == 0 {
			return nil
		}
		if polls > 0 {
			if err := backoff.Sleep(ctx, backoff.After(polls, minPollDelay, maxPollDelay)); err != nil {
				return err
			}
		}
		if polls > 0 && time.Since(s.lastCheck) > checkInterval {
			if err := s.checkSource(ctx); err != nil {
				return err
			}
		}
		if !warned && time.Since(began) > slowVisibility {
			warned = true
			s.Log.Warn("a commit is still not visible; check PostgreSQL's synchronous standbys", "xid", xids[0])
		}
		current, err := s.db.readSnapshot(ctx)
		if err != nil {
			return err
		}
		s.snapshot = &current
	}
}

// checkSource checks the server's settings and the catalog again, and measures the lag.
func (s *session) checkSource(ctx context.Context) error {
	s.lastCheck, s.snapshot = time.Now(), nil // an old snapshot must not be compared across a wraparound
	server, err := s.db.readSettings(ctx)
	if err != nil {
		return err
	}
	current, err := s.db.readCatalog(ctx, server.version, s.Publication, s.Rules)
	if err != nil {
		return err
	}
	if current.fingerprint != s.catalog.fingerprint || server.replica != s.origin.Replica {
		return errCatalogChanged
	}
	slot, err := s.db.readSlot(ctx, s.Slot)
	if err != nil {
		return err
	}
	if slot != nil && slot.Restart != 0 {
		s.status.retained.Set(max(float64(server.walEnd)-float64(slot.Restart), 0))
	}
	s.status.observe(s.lastCheck, server.walEnd, s.applied)
	return nil
}

// checkpoint checks the source, stores the position, and confirms it. The position is stored even if it is unchanged,
// which detects a restore of Larder.
func (s *session) checkpoint(ctx context.Context) error {
	if err := s.checkSource(ctx); err != nil {
		return err
	}
	if err := s.purgeIfDue(ctx); err != nil {
		return err
	}
	if s.duePurge != "" {
		s.status.set(stateFollowing, "")
		return nil
	}
	err := s.storePosition()
	if refused, ok := errors.AsType[transfer.ServerError](err); ok && strings.HasPrefix(string(refused), "OOM ") {
		// Deletions still work, and matter more than the WAL that the slot retains.
		if !s.cacheFull {
			s.Log.Warn("Larder is full; deletions continue, but the slot retains WAL until the position can be stored", "error", err)
		}
		s.cacheFull = true
		s.status.set(stateFollowing, "Larder is too full to store the position")
		return nil
	}
	if err != nil {
		return err
	}
	s.cacheFull, s.failures = false, 0
	s.stream.confirmed.Store(uint64(s.applied))
	s.status.set(stateFollowing, "")
	return nil
}

// storePosition replaces the position that this session has last read or stored.
func (s *session) storePosition() error {
	value := s.origin.encode(s.applied)
	swapped, err := s.cache.Swap(s.positionKey(), s.stored, value)
	if err != nil {
		return err
	}
	if !swapped {
		return errPositionChanged
	}
	if s.stored = value; !s.protected {
		err = s.cache.Protect(s.positionKey())
		s.protected = err == nil
	}
	return err
}
