package invalidate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/larder-db/larder/cmd/internal/transfer"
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
)

// Errors that end a session without being faults.
var (
	errSourceChanged   = errors.New("the server was promoted, or the publication was dropped or created")
	errPositionChanged = errors.New("the position in Larder has changed")
)

// session follows the slot over one set of connections.
type session struct {
	*Follower
	db      *database
	cache   *transfer.Cache
	stream  *stream // nil while the publication does not exist
	catalog *catalog
	version int               // of PostgreSQL
	names   map[string]string // see encodeNames
	origin  origin

	applied  pglogrepl.LSN // all changes before it have been invalidated, or wait in purges or backlogs
	purges   *purgeQueue
	backlogs []backlog // for each rule

	stored    string    // the value of the position's key; empty if the key is missing
	protected bool      // this session has protected that key from eviction
	nextStore time.Time // if not zero, Larder has refused the position, and this is the time of the next attempt
	snapshot  *snapshot // the latest one, or nil
	lastCheck time.Time
}

// runSession connects, and follows the slot until ctx ends or an error occurs.
func (f *Follower) runSession(ctx context.Context) (err error) {
	s := &session{Follower: f, purges: newPurgeQueue(), backlogs: make([]backlog, len(f.Rules))}
	if s.db, err = openDatabase(ctx, f.connConfig()); err != nil {
		if !f.started && (hasCode(err, codeUndefinedObject) || hasCode(err, codeInvalidParameter) || hasCode(err, codeFixedParameter)) {
			return &SetupError{Problem: "PostgreSQL refuses an option of the connection string: " + err.Error()}
		}
		return err
	}
	defer closeConn(s.db.conn.PgConn())
	if err := s.inspectSource(ctx); err != nil {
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
	if s.catalog.publication.OID == 0 { // reading the slot would fail, so all rules are purged until it exists
		closeConn(conn)
		return s.applyStream(ctx)
	}
	if err := s.ensureSlot(ctx, conn); err != nil {
		return err
	}
	identifyCtx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	system, err := pglogrepl.IdentifySystem(identifyCtx, conn)
	if err != nil {
		return fmt.Errorf("identify PostgreSQL: %w", err)
	}
	s.origin.System, s.origin.Timeline = system.SystemID, system.Timeline
	if s.applied, err = s.acquireSlot(ctx, conn); err != nil {
		return err
	}
	if s.catalog, err = s.readCatalog(ctx); err != nil { // the slot's previous holder may have seen a newer one
		return err
	}
	s.stream = newStream(conn, newDecoder(s.catalog, s.names, s.db.needsConversion()), s.applied)

	streamCtx, stop := context.WithCancelCause(ctx)
	var helpers sync.WaitGroup
	helpers.Go(func() {
		defer closeConn(conn) // at once, because a shutdown of PostgreSQL waits for this connection
		if err := s.stream.receive(streamCtx); err != nil {
			// These errors would recur at the same change: the publication did not exist at its time, a row filter
			// has failed, or the row is too large.
			f.slotUnreadable = hasCode(err, codeUndefinedObject) || hasCode(err, classDataException) || hasCode(err, classLimitExceeded)
			stop(err)
		}
	})
	helpers.Go(func() { stop(s.db.watch(streamCtx)) })
	if err = s.resume(streamCtx); err == nil {
		err = s.applyStream(streamCtx)
	}
	stop(err)
	helpers.Wait()
	return context.Cause(streamCtx)
}

// inspectSource reads and checks the server's settings and the catalog.
func (s *session) inspectSource(ctx context.Context) error {
	server, err := s.db.readSettings(ctx)
	if err != nil {
		return err
	}
	s.version, s.origin = server.version, origin{Replica: server.replica, Rules: s.rulesHash()}
	if s.names, err = s.encodeNames(ctx); err != nil {
		return err
	}
	if s.catalog, err = s.readCatalog(ctx); err != nil {
		return err
	}
	if !s.started {
		if err := s.acceptRules(ctx); err != nil {
			return err
		}
		if err := s.checkPurgeScopes(ctx); err != nil {
			return err
		}
		s.started = true
		s.logRules()
	}
	s.reportRules(ctx)
	return nil
}

// resume compares the stored position with the slot and the catalog, and requests a purge for each rule that may have
// missed changes.
func (s *session) resume(ctx context.Context) (err error) {
	if s.stored, err = s.cache.Get(s.positionKey()); err != nil {
		return err
	}
	server, err := s.db.readSettings(ctx)
	if err != nil {
		return err
	}
	s.Log.Info("following PostgreSQL", "slot", s.Slot, "position", s.applied)
	stored, causes := parsePosition(s.stored), map[*Rule]string{}
	for _, r := range s.catalog.rules {
		sameTables := stored.Tables == s.catalog.fingerprint
		if old, found := stored.ByRule[r.rule.id()]; found {
			sameTables, err = s.db.continues(ctx, &s.catalog.publication, r, old.Hash, func(oid uint32) bool { return oid <= old.Newest })
			if err != nil {
				return err
			}
		}
		if cause := stored.purgeCause(s.origin, r.rule, sameTables, s.applied, server.walEnd); cause != "" {
			causes[r.rule] = cause
		}
	}
	if causes[&s.Rules[0]] == causeNewServer {
		s.Log.Warn("PostgreSQL has failed over or was restored; if the previous server still runs, its inactive slot retains WAL until you drop it there",
			"fix", fmt.Sprintf("SELECT pg_drop_replication_slot(%s);", quoteLiteral(s.Slot)))
	}
	return s.purgeAfterRunning(ctx, causes)
}

// purgeAfterRunning requests purges for changes that are not in the stream. Their commits may still be invisible, so
// the purges must follow all running transactions.
func (s *session) purgeAfterRunning(ctx context.Context, causes map[*Rule]string) (err error) {
	request := purgeRequest{from: s.applied}
	if len(causes) > 0 && !s.origin.Replica { // a replica decodes only the commits that it has replayed
		request.waits, request.notBefore = true, time.Now().Add(runningTransactionsTimeout)
		if request.barrier, err = s.db.newTransactionID(ctx); err != nil {
			return err
		}
	}
	for request.rule, request.cause = range causes {
		s.purges.add(request)
	}
	return nil
}

// applyStream applies batches, runs purges and stores positions, until an error occurs.
func (s *session) applyStream(ctx context.Context) error {
	checks, polls, always := time.NewTicker(checkInterval), time.NewTicker(maxPollDelay), make(chan time.Time)
	defer checks.Stop()
	defer polls.Stop()
	close(always)
	var batches <-chan struct{}
	if s.stream != nil {
		batches = s.stream.ready
	}
	for err := s.checkpoint(ctx); ; {
		if err != nil {
			return err
		}
		var steps, starts <-chan time.Time
		if len(s.purges.runs) > 0 {
			steps = always
		}
		if len(s.purges.pending) > 0 {
			starts = polls.C
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-batches:
			err = s.apply(ctx, s.stream.take())
		case <-starts:
			err = s.startPurges(ctx)
		case <-steps:
			err = s.stepPurge(ctx)
		case <-checks.C:
			err = s.checkpoint(ctx)
		}
	}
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

// refreshCatalog reads the catalog again, and requests purges for the rules whose rows may have changed unnoticed.
func (s *session) refreshCatalog(ctx context.Context) error {
	current, err := s.readCatalog(ctx)
	if err != nil {
		return err
	}
	if (current.publication.OID == 0) != (s.stream == nil) {
		return errSourceChanged
	}
	causes := map[*Rule]string{}
	for i, r := range current.rules {
		old := *s.catalog.rules[i]
		if old.root == r.root && s.catalog.publication.differsInGeneratedColumns(current.publication) {
			old.origin = r.origin // the fix for one rule must not purge the others
			old.digest = old.digestOf(old.covers)
		}
		continues, err := s.db.continues(ctx, &current.publication, r, old.digest.Hash, old.covers)
		switch {
		case err != nil:
			return err
		case !continues:
			causes[r.rule] = causeNewTables
		case r.unpublished:
			s.purges.add(purgeRequest{rule: r.rule, cause: causeUnpublished, from: s.applied})
		}
	}
	if s.catalog = current; s.stream != nil {
		s.stream.setCatalog(current)
	}
	s.purges.release(current.snapshot.xmin)
	return s.purgeAfterRunning(ctx, causes)
}

// checkSource checks the server's settings and the catalog again, and measures the lag.
func (s *session) checkSource(ctx context.Context) error {
	s.lastCheck, s.snapshot = time.Now(), nil // an old snapshot must not be compared across a wraparound
	server, err := s.db.readSettings(ctx)
	if err != nil {
		return err
	}
	if server.replica != s.origin.Replica {
		return errSourceChanged
	}
	if err := s.refreshCatalog(ctx); err != nil {
		return err
	}
	slot, err := s.db.readSlot(ctx, s.Slot)
	if err != nil {
		return err
	}
	if slot != nil && slot.Restart != 0 {
		s.status.retained.Set(max(float64(server.walEnd)-float64(slot.Restart), 0))
	}
	s.status.observe(s.lastCheck, server.walEnd, s.invalidated(false))
	return nil
}

// invalidated returns the position before which no change waits for a purge or in a backlog. Purges that are only to be
// repeated count if withRepeats is set.
func (s *session) invalidated(withRepeats bool) pglogrepl.LSN {
	lsn := s.applied
	for _, r := range s.purges.unfinished() {
		if withRepeats || !r.repeat {
			lsn = min(lsn, r.from)
		}
	}
	for _, b := range s.backlogs {
		if len(b.keys) > 0 {
			lsn = min(lsn, b.from)
		}
	}
	return lsn
}

// checkpoint checks the source, retries refused deletions, and stores the position. The position is stored even if it
// is unchanged, which detects a restore of Larder.
func (s *session) checkpoint(ctx context.Context) error {
	if err := s.checkSource(ctx); err != nil {
		return err
	}
	if err := s.retryBacklogs(); err != nil {
		return err
	}
	if s.reportRules(ctx); s.stream == nil {
		s.status.set(stateStarting, "the publication does not exist")
		return nil
	}
	requests := s.purges.unfinished()
	if !slices.ContainsFunc(requests, purgeRequest.startingUp) && time.Now().After(s.nextStore) {
		if err := s.storePosition(requests); err != nil {
			return err
		}
	}
	switch {
	case slices.ContainsFunc(requests, func(r purgeRequest) bool { return r.startingUp() && !r.repeat }):
		s.status.set(stateFollowing, "purging")
	case !s.nextStore.IsZero():
		s.status.set(stateFollowing, "Larder refuses to store the position")
	default:
		s.status.set(stateFollowing, "")
	}
	return nil
}

// storePosition replaces the position that this session has last read or stored, and confirms it. requests are the
// unfinished purges.
func (s *session) storePosition(requests []purgeRequest) error {
	lsn := s.invalidated(true)
	p := position{origin: s.origin, LSN: lsn.String(), Tables: s.catalog.fingerprint, Publication: s.catalog.publication.OID, ByRule: map[string]digest{}}
	for _, r := range s.catalog.rules {
		p.ByRule[r.rule.id()] = r.digest
	}
	for _, r := range requests {
		if r.cause == causeNewTables { // repeating the stream would not request it again
			p.Tables, p.ByRule[r.rule.id()] = "", digest{}
		}
	}
	began, value := time.Now(), p.encode()
	swapped, err := s.cache.Swap(s.positionKey(), s.stored, value)
	if err == nil && !swapped {
		return errPositionChanged
	}
	if err == nil {
		if s.stored = value; !s.protected {
			err = s.cache.Protect(s.positionKey())
			s.protected = err == nil
		}
	}
	if isRefusal(err, "OOM", "MISCONF", "FEEDFULL", "NOPERM") { // deletions matter more than the WAL that the slot retains
		if s.nextStore.IsZero() {
			s.Log.Warn("Larder is full or refuses the position; deletions continue, but the slot retains WAL until the position is stored", "error", err)
		}
		s.nextStore = time.Now().Add(pauseFactor * time.Since(began)) // a full server may make a write wait first
		return nil
	}
	if err != nil {
		return err
	}
	s.nextStore, s.failures = time.Time{}, 0
	s.stream.confirmed.Store(uint64(lsn))
	return nil
}
