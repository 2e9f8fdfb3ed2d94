package transfer

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/psync"
)

// Only one process at a time may import into a database. Before it copies anything, an importer claims the target by
// storing a stage with a unique number, which keeps other importers from writing. It then checks the claim every second
// and stops if the claim is gone: the target was emptied, the import was abandoned, or another importer replaced this
// one because it seemed dead. An importer that replaces a claim waits long enough for the previous owner to notice.

const (
	claimPollInterval  = time.Second
	claimTakeoverDelay = 3 * claimPollInterval
)

// claim stores this run's claim for a new copy. If it replaces an earlier claim, it then waits for claimTakeoverDelay.
func (f *follower) claim(finish context.Context) error {
	to, err := Connect(&f.importDialer, f.To)
	if err != nil {
		return err
	}
	defer to.Close()
	next := f.stage
	next.Offset = uint64(time.Now().UnixNano())
	if f.stage = (psync.Stage{}); f.initialStage != nil {
		f.stage = *f.initialStage
	}
	if err := f.storeClaim(to, &next); err != nil {
		return err
	}
	if f.claims != nil {
		if err := f.claims.begin(f.wanted); err != nil {
			return err
		}
	}
	if f.initialStage == nil {
		return nil
	}
	select { // give the previous importer time to notice
	case <-time.After(claimTakeoverDelay):
	case <-finish.Done():
	}
	return nil
}

// adopt takes over an interrupted import by storing this run's source name in the stage of slot 0. The other slots of a
// cluster keep their stages.
func (f *follower) adopt() error {
	next := f.stage
	if next.Source = f.stageSource(); next == f.stage {
		return nil
	}
	return f.advanceStage(&next, nil)
}

// release ends an import that has not changed any key, unless the stored stage shows that another run owns it.
func (f *follower) release() error {
	now, err := f.target.stage()
	if f.claims != nil && err == nil && now == nil {
		return nil
	}
	if err == nil && (now == nil) != (f.stage.Source == "") || now != nil && now.String() != f.stage.String() {
		return nil
	}
	return f.endImport()
}

// storeClaim stores next as the stage of every slot, provided that slot 0 still has the stage that this run expects.
func (f *follower) storeClaim(to *Target, next *psync.Stage) error {
	if err := f.advanceStage(next, nil); err != nil {
		return err
	}
	return to.storeSlotStages(func(uint16) string { return next.String() })
}

// renewClaim verifies that this run still owns the import before it changes any key, and returns errImportLost if it
// does not. If the target holds nothing but the partial copy of an earlier run, renewClaim also deletes that copy,
// and keeps the target's search indexes.
func (f *follower) renewClaim(to *Target) error {
	next := f.stage
	next.Offset++
	if f.initialStage == nil || !f.stage.Alone {
		return f.advanceStage(&next, nil)
	}
	if !f.claims.databases().OrAll().Has(keyspace.IndexedDB) {
		return f.flushAndClaim(to, next)
	}
	return f.keepingIndexes(to, func() error { return f.flushAndClaim(to, next) })
}

// flushAndClaim empties the import's databases and stores next as this run's claim.
func (f *follower) flushAndClaim(to *Target, next psync.Stage) error {
	if f.claims == nil && !to.isCluster() {
		return f.advanceStage(&next, []string{"FLUSHALL"})
	}
	if err := f.advanceStage(&next, nil); err != nil {
		return err
	}
	if f.claims != nil {
		return f.claims.flush(to)
	}
	for _, n := range slices.Backward(to.masters()) { // the node of slot 0 is flushed last, so the claim stays until then
		if _, err := to.callNode(n, 0, []byte("FLUSHALL")); err != nil {
			return err
		}
	}
	f.stage = psync.Stage{}
	return f.storeClaim(to, &next)
}

// advanceStage replaces the stage of slot 0, from which an import resumes, with next. If first is not nil, that command
// runs earlier in the same transaction. It returns errImportLost if the stored stage is not f.stage, and retries after
// temporary errors for up to retryTimeout.
func (f *follower) advanceStage(next *psync.Stage, first []string) (err error) {
	for end := time.Now().Add(retryTimeout); ; time.Sleep(retryDelay) {
		err = f.tryAdvanceStage(next, first)
		if err == nil {
			f.stage = *next
			return nil
		}
		if errors.Is(err, errImportLost) || !isRetryable(err) || time.Now().After(end) {
			return err
		}
		_ = f.target.refreshSlots() // the slot may have moved to another node
	}
}

// tryAdvanceStage makes one attempt for advanceStage.
func (f *follower) tryAdvanceStage(next *psync.Stage, first []string) error {
	c, err := f.importDialer.dial(f.target.addressOf(0))
	if err != nil {
		return err
	}
	defer c.Close()
	at := f.importDialer.location
	found, err := c.watchStage(at, 0)
	if err != nil {
		return err
	}
	known := f.stage != psync.Stage{}
	switch {
	case found != nil && found.String() == next.String(): // an earlier attempt succeeded, but its reply was lost
		return nil
	case known != (found != nil), known && found.String() != f.stage.String():
		return errImportLost
	}
	if _, err := c.callStrings("MULTI"); err != nil {
		return err
	}
	if first != nil {
		if _, err := c.callStrings(first...); err != nil {
			return err
		}
	}
	if _, err := c.call([]byte("IMPORT.SET"), at.name(0), []byte(next.String())); err != nil {
		return err
	}
	r, err := c.callStrings("EXEC")
	if err != nil {
		return err
	}
	if r.null {
		return errWatchAborted
	}
	for _, one := range r.list {
		if one.refused != "" {
			return one.refused
		}
	}
	return nil
}

// watchClaim polls the stored stage until ctx is cancelled. If the stage differs from ours, it calls onLost and
// returns.
func (f *follower) watchClaim(ctx context.Context, ours string, onLost func()) {
	f.pollTarget(ctx, claimPollInterval, func(c *conn) (done bool, err error) {
		now, err := c.stage(f.Dialer.location, 0)
		if err == nil && (now == nil || now.String() != ours) {
			onLost()
			return true, nil
		}
		return false, err
	})
}

// pollTarget calls poll at the given interval with a connection to the node of slot 0, until poll reports done or ctx
// is cancelled. It reconnects after connection errors.
func (f *follower) pollTarget(ctx context.Context, interval time.Duration, poll func(c *conn) (done bool, err error)) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	var c *conn
	defer func() {
		if c != nil {
			_ = c.Close()
		}
	}()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if c == nil {
			next, err := f.Dialer.dial(f.target.addressOf(0))
			if err != nil {
				continue
			}
			c = next
		}
		done, err := poll(c)
		var refused ServerError
		switch {
		case done:
			return
		case err != nil && !errors.As(err, &refused):
			_ = c.Close()
			c = nil
		}
	}
}
