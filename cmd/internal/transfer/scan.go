package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/lock"
)

// Scan holds the options for importing from a running server that does not allow replication. The keys are read with
// ordinary client commands:
//
//  1. The importer subscribes to the source's keyspace notifications, if they are available (scan_changes.go), and
//     claims the target (scan_claim.go).
//  2. SCAN lists all keys, and each is copied with its TTL.
//  3. Changed keys are copied again until the user ends the import. Writes to the source must have stopped by then.
//  4. A final pass compares all keys, and copies those that differ.
//
// Each copy overwrites the previous one, so every step can be repeated: after a lost connection the same keys are read
// again, and another pass finds changes whose notifications were missed. The masters of a cluster are scanned
// concurrently.
type Scan struct {
	Import // Path is the source's name in messages, and Progress is not used
	From   string
	Source Dialer
	Share  int // maximum percentage of the source's time to use, from 1 to 100
	// Scanning, if set, is called about once per second with the progress.
	Scanning func(Scanning)
	// Advise, if set, receives hints for the user.
	Advise func(text string)
}

// Scanning is the progress of a Scan.
type Scanning struct {
	Step      string
	Done, All int64 // keys processed in this pass, and the source's key count at its start; 0 between passes
	Waiting   int   // changed keys that wait to be copied again
	Copied    int64 // keys copied since the start
	Lost      error // the error that is blocking progress, or nil
}

// Scanned is the result of a Scan.
type Scanned struct {
	Imported
	Reread  int64       // keys copied again because they changed
	Mended  int64       // keys that the final pass found to differ
	Others  int64       // keys that exist only on the target and were kept, because it had keys before
	Secret  ServerError // the error with which the source denied access to its functions, if any
	Aborted bool        // the final pass did not complete
}

// Whole reports whether the target has all of the source's data.
func (r *Scanned) Whole() bool { return r.Imported.Whole() && r.Secret == "" && !r.Aborted }

// Run copies keys until finish is cancelled, and then makes the final pass. Cancelling abort as well stops that pass,
// and leaves the target claimed, as does a failure if the target was empty. An error that wraps ErrRefused occurred before any key
// was changed.
func (o Scan) Run(finish, abort context.Context) (done *Scanned, err error) {
	begun := time.Now()
	all, err := o.newScanners()
	defer func() {
		for _, s := range all {
			s.disconnect()
			err = errors.Join(err, s.restoreSource())
		}
	}()
	var claimant *follower
	if err == nil {
		claimant, err = o.planClaim(all)
	}
	if err != nil {
		return nil, wrapRefused(err)
	}
	defer claimant.target.Close()
	for _, s := range all {
		if err := s.enableNotifications(finish); err != nil {
			return nil, wrapRefused(err)
		}
	}
	finish, cancelFinish := context.WithCancel(finish)
	defer cancelFinish()
	callerAbort := abort
	abort, cancelAbort := context.WithCancel(abort)
	defer cancelAbort()
	release, err := claimant.claimForScan(finish, all, func() { // release then reports the loss
		cancelAbort()
		cancelFinish()
	})
	if err != nil {
		return nil, wrapRefused(err)
	}
	defer func() { // only the claim tells the next run that all keys are the import's
		err = errors.Join(err, release(callerAbort.Err() != nil || err != nil && claimant.stage.Alone))
	}()
	all[0].compareIndexes(o.Warn)
	feeds, _ := listFeeds(o.Source, all[0].from.address) // they are read again at the end
	feeds = o.Databases.feeds(feeds)
	if len(feeds) > 0 && o.Existing == Replace {
		if err := all[0].retry(finish, func() error { return all[0].target.dropFeeds(feeds) }); err != nil {
			return nil, err
		}
	}
	err = runScanners(finish, all, (*scanner).follow)
	if err != nil {
		if finish.Err() != nil {
			err = errInterrupted
		}
		if !claimant.stage.Alone {
			err = fmt.Errorf("%w; the copy is incomplete: import again with --existing replace", err)
		}
		return nil, err
	}
	err = runScanners(abort, all, (*scanner).finish)
	done = &Scanned{Aborted: abort.Err() != nil}
	done.Databases = claimant.claims.databases()
	for _, s := range all {
		done.add(s)
	}
	if err == nil && !done.Aborted {
		all[0].compareIndexes(nil).addTo(&done.Imported)
		all[0].createFeeds(feeds, &done.Imported)
	}
	if done.Took = time.Since(begun); done.Aborted {
		err = errors.New("aborted before all keys were compared: the latest changes may be missing")
	}
	return done, err
}

// add adds the results of one master's scanner to r.
func (r *Scanned) add(s *scanner) {
	r.Keys += s.result.Keys
	r.Libraries += s.result.Libraries
	r.Foreign += s.unsupported.unsupportedList()
	r.Reread += s.result.Reread
	r.Mended += s.result.Mended
	r.Others += s.result.Others
	if s.result.Secret != "" {
		r.Secret = s.result.Secret
	}
}

// runScanners calls do for all scanners concurrently. The first error cancels the others and is returned.
func runScanners(ctx context.Context, all []*scanner, do func(s *scanner, ctx context.Context) error) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	failed := make(chan error, len(all))
	var running sync.WaitGroup
	for _, s := range all {
		running.Go(func() {
			if err := do(s, ctx); err != nil {
				failed <- err
				cancel()
			}
		})
	}
	running.Wait()
	if len(failed) > 0 {
		err = <-failed // later errors are consequences of the first
	}
	return err
}

// newScanners validates the options, and returns a scanner for each master of the source. It changes nothing. The
// caller must disconnect the returned scanners, even after an error.
func (o *Scan) newScanners() ([]*scanner, error) {
	if o.Existing == Keep {
		return nil, errors.New("--existing keep works only for files: later writes from a running source would be applied to different values")
	}
	if o.Share < 1 || o.Share > 100 {
		return nil, fmt.Errorf("the share of the source's time must be between 1 and 100 percent, not %d", o.Share)
	}
	of, err := Connect(&o.Source, o.From)
	if of == nil {
		return nil, fmt.Errorf("%s: %w", o.Path, err)
	}
	defer of.Close()
	var refused ServerError
	if errors.As(err, &refused) && refused.code() == "NOPERM" { // other errors come from services without cluster support
		return nil, fmt.Errorf("cannot determine whether %s is a cluster node: %w; grant the permission on the source with ACL SETUSER name +cluster|slots", o.Path, refused)
	}
	of.mu.Lock()
	slots := of.mu.slots
	of.mu.Unlock()
	var all []*scanner
	for _, n := range of.masters() {
		all = append(all, &scanner{
			Scan: o, targetDialer: &o.Dialer, changes: newChanges(), loadedLibraries: map[string]bool{}, copiesFunctions: len(all) == 0, restoreSource: func() error { return nil },
			from: &origin{dialer: &o.Source, address: n.address, share: o.Share},
			owns: func(key []byte) bool { return slots[keyspace.Slot(key)] == n.address },
		})
	}
	shareProgress(all, o.Scanning)
	if len(all) == 1 {
		all[0].from.address = o.From // a single server may announce an address that is unreachable from here
		all[0].owns, all[0].isOnlyMaster = func([]byte) bool { return true }, true
	}
	for _, s := range all {
		if err := s.checkTarget(); err != nil {
			return all, err
		}
	}
	return all, nil
}

// checkTarget connects, and verifies that the target has all of the master's selected databases.
func (s *scanner) checkTarget() error {
	if err := s.connect(); err != nil {
		return err
	}
	dbs, err := s.selectedDatabases()
	if err != nil {
		return fmt.Errorf("%s: %w", s.Path, err)
	}
	s.initialDatabases = dbs
	for _, n := range s.target.masters() {
		for source := range dbs {
			db := s.targetDB(source)
			if _, err := s.target.callNode(n, db, []byte("DBSIZE")); err != nil {
				return fmt.Errorf("database %d of %s: %w", db, n.address, err)
			}
		}
	}
	if s.copiesFunctions && s.Existing == Refuse {
		return s.checkLibraries()
	}
	return nil
}

// scanProgress aggregates the progress of all scanners of a source.
type scanProgress struct {
	lock.Leaf
	report     func(Scanning)
	byScanner  map[*scanner]Scanning
	step       string // the step that was reported last
	lastReport time.Time
}

// shareProgress makes the scanners report their combined progress to the given function. A scanner that has not
// reported yet counts as copying.
func shareProgress(all []*scanner, to func(Scanning)) {
	r := &scanProgress{report: to, byScanner: map[*scanner]Scanning{}}
	for _, s := range all {
		s.totals, r.byScanner[s] = r, Scanning{Step: copying}
	}
}

// update records one scanner's progress. It reports the total, with the earliest step of any scanner, once per second
// and whenever that step changes.
func (r *scanProgress) update(s *scanner, now Scanning) {
	r.Lock()
	defer r.Unlock()
	r.byScanner[s] = now
	sum, steps := Scanning{}, []string{copying, following, comparing}
	for _, one := range r.byScanner {
		sum.Done += one.Done
		sum.All += one.All
		sum.Waiting += one.Waiting
		sum.Copied += one.Copied
		if one.Lost != nil {
			sum.Lost = one.Lost
		}
		if at := slices.Index(steps, one.Step); at >= 0 {
			steps = steps[:at+1]
		}
	}
	sum.Step = steps[len(steps)-1]
	if r.report != nil && (sum.Step != r.step || time.Since(r.lastReport) >= time.Second) {
		r.step, r.lastReport = sum.Step, time.Now()
		r.report(sum)
	}
}
