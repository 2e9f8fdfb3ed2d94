package transfer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

// scanner copies one master of the source. One goroutine reads and writes keys, and another receives notifications.
type scanner struct {
	*Scan
	from            *origin
	owns            func(key []byte) bool // reports whether the master owns the key's slot
	isOnlyMaster    bool                  // the source has no other master
	isAlone         bool                  // all keys of the target's databases belong to the import; see psync.Stage
	copiesFunctions bool                  // set for one scanner only, since all masters have the same functions
	target          *Target
	targetDialer    *Dialer         // in importer mode once the target is claimed
	claims          *databaseClaims // nil until then, and if the import has the whole server
	loader          *loader
	changes         *changes
	totals          *scanProgress
	// notifiesAll is set if the source is known to report all changes. Otherwise all keys are compared periodically.
	notifiesAll      bool
	restoreSource    func() error      // unsubscribes and restores the source's configuration
	loadedLibraries  map[string]bool   // names of the function libraries that the scan has added, and so may change
	initialDatabases map[int]keyCounts // those of the master before the copy

	result      Scanned
	copied      int64
	progress    Scanning
	unsupported survey // data that Larder does not support
}

// The values of Scanning.Step.
const copying, following, comparing = "copying", "following", "comparing"

const (
	// batchKeys is the number of keys that are read together. scanKeys is the COUNT of each SCAN, which is smaller
	// because SCAN blocks the source's other clients.
	batchKeys = 2000
	scanKeys  = 500
	// passDelayFactor is the delay between passes as a multiple of the duration of the last pass, for a source that may
	// not report all changes.
	passDelayFactor = 4
	// minNotifiedPassDelay is the minimum delay between passes once the source has reported a write. It then most
	// likely reports all writes, although that could not be confirmed.
	minNotifiedPassDelay = time.Hour
)

// follow copies all keys, and then the keys that change, until ctx is cancelled. Cancellation is an error only before
// the first pass is complete.
func (s *scanner) follow(ctx context.Context) error {
	if err := s.runPass(ctx, copying); err != nil {
		return err
	}
	ended, took := time.Now(), time.Duration(0)
	for ctx.Err() == nil {
		if s.changes.isIncomplete() || !s.notifiesAll && time.Since(ended) > s.changes.passDelay(took) {
			begun := time.Now()
			if err := s.runPass(ctx, comparing); err != nil && ctx.Err() == nil {
				return err
			}
			ended, took = time.Now(), time.Since(begun)
			continue
		}
		s.progress = Scanning{Step: following}
		if n, err := s.copyChanged(ctx); err != nil && ctx.Err() == nil {
			return err
		} else if n > 0 {
			continue
		}
		select {
		case <-s.changes.ready:
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
	}
	return nil
}

// finish copies the queued changes, compares all keys, and copies the changes that arrived during the comparison.
func (s *scanner) finish(ctx context.Context) error {
	catchUp := func() error {
		for left := s.changes.waiting(); left > 0; {
			n, err := s.copyChanged(ctx)
			if err != nil {
				return err
			}
			if left -= n; n == 0 {
				break
			}
		}
		return nil
	}
	if err := catchUp(); err != nil {
		return err
	}
	if err := s.runPass(ctx, comparing); err != nil {
		return err
	}
	return catchUp()
}

// copyChanged copies one batch of changed keys and returns their number. After an error it queues the keys again.
func (s *scanner) copyChanged(ctx context.Context) (n int, err error) {
	s.reportProgress(nil)
	db, keys := s.changes.take(batchKeys)
	if len(keys) == 0 {
		return 0, nil
	}
	if err := s.syncKeys(ctx, db, keys, false); err != nil {
		for _, key := range keys { // requeue the keys, so that finish copies them if ctx was cancelled
			s.changes.add(keyName{db, string(key)})
		}
		return 0, err
	}
	if s.selects(db) {
		s.result.Reread += int64(len(keys))
	}
	return len(keys), nil
}

// runPass syncs the function libraries and iterates over all keys of the source. In the step "copying" it copies them
// all; in the step "comparing" it copies those that differ and removes extra keys. It resets the per-pass counts in
// s.result, and starts over if the source was restarted.
func (s *scanner) runPass(ctx context.Context, step string) error {
	for {
		s.changes.beginPass()
		s.from.replaced = false
		s.result.Mended, s.result.Others, s.result.Keys = 0, 0, 0
		s.unsupported = survey{skipped: map[string]*unsupported{}}
		var dbs map[int]keyCounts
		err := s.retry(ctx, func() (err error) {
			if s.copiesFunctions {
				err = s.syncLibraries()
			}
			if err == nil {
				dbs, err = s.selectedDatabases()
			}
			return err
		})
		s.progress = Scanning{Step: step}
		for _, of := range dbs {
			s.progress.All += of.keys
		}
		for _, db := range slices.Sorted(maps.Keys(dbs)) {
			if err == nil {
				err = s.syncDatabase(ctx, db, step == comparing)
			}
		}
		if err == nil && step == comparing {
			err = s.removeExtraKeys(ctx)
		}
		if !errors.Is(err, errReplaced) {
			return err
		}
	}
}

// errReplaced means that the source is now a different process, for which earlier SCAN cursors are invalid.
var errReplaced = errors.New("the source has been restarted or replaced")

// syncDatabase calls syncKeys for all keys of one database. It also copies changed keys while more than
// maxChangesInPass are queued. It returns errReplaced if the source was restarted.
func (s *scanner) syncDatabase(ctx context.Context, db int, compare bool) error {
	for cursor := []byte("0"); ; {
		next, keys := cursor, [][]byte(nil)
		err := s.retry(ctx, func() (err error) {
			next, keys, err = s.from.scan(db, cursor)
			return err
		})
		if err == nil {
			err = s.syncKeys(ctx, db, keys, compare)
		}
		switch {
		case err != nil:
			return err
		case s.from.replaced:
			return errReplaced
		}
		cursor = next
		s.progress.Done += int64(len(keys))
		s.result.Keys += int64(len(keys))
		s.reportProgress(nil)
		if string(cursor) == "0" {
			return nil
		}
		if s.changes.waiting() > maxChangesInPass {
			if _, err := s.copyChanged(ctx); err != nil {
				return err
			}
		}
	}
}

// retry calls do until it succeeds or fails permanently, and reconnects between attempts. do must be idempotent. retry
// gives up outageTimeout after the first failure; the first attempt does not count, since copying a large key can take
// longer than that.
func (s *scanner) retry(ctx context.Context, do func() error) error {
	for until := (time.Time{}); ; {
		if err := ctx.Err(); err != nil {
			return err
		}
		err := s.connect()
		if err == nil {
			if err = do(); err == nil {
				return nil
			}
		}
		if until.IsZero() {
			until = time.Now().Add(outageTimeout)
		}
		switch {
		case errors.Is(err, errUnsupported) || errors.Is(err, errSlotsMoved) || errors.Is(err, errBadReply) || !isRetryable(err):
			return err
		case time.Now().After(until):
			return fmt.Errorf("no progress for %s: %w", outageTimeout, err)
		}
		s.reportProgress(err)
		s.disconnect()
		select {
		case <-time.After(retryDelay):
		case <-ctx.Done():
		}
	}
}

// connect connects to the source and the target, unless they are connected.
func (s *scanner) connect() error {
	if err := s.from.connect(); err != nil {
		return fmt.Errorf("%s: %w", s.Path, err)
	}
	if s.target != nil {
		return nil
	}
	t, err := Connect(s.targetDialer, s.To)
	if err != nil {
		if t != nil {
			t.Close()
		}
		return fmt.Errorf("%s: %w", s.To, err)
	}
	s.target = t
	s.loader = &loader{sink: t, existing: Replace, now: func() int64 { return 0 }, onExists: func([]byte) {}, onWritten: func() {}}
	s.loader.order = newElementOrder(t, s.Scratch, false)
	return nil
}

// disconnect closes all connections except the subscription.
func (s *scanner) disconnect() {
	s.from.disconnect()
	s.closeTarget()
}

// closeTarget closes the connections to the target.
func (s *scanner) closeTarget() {
	if s.target != nil {
		s.target.Close()
		s.target = nil
	}
}

// reportProgress reports the scanner's progress. lost is the error that is blocking it, or nil.
func (s *scanner) reportProgress(lost error) {
	now := s.progress
	now.Waiting, now.Copied, now.Lost = s.changes.waiting(), s.copied, lost
	if lost == nil {
		now.Lost = s.changes.subscriptionError()
	}
	s.totals.update(s, now)
}
