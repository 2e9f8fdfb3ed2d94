package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/psync"
)

// Scan has a server take the place of a running one that lets nobody follow it. So its keys are read as any client may read them:
//
//  1. The source tells which keys change, as far as it does (scan_changes.go).
//  2. SCAN names all keys, and each is copied with its time to live.
//  3. Keys that change are read again, until the user ends that. By then nobody writes to the source any more.
//  4. A last pass compares everything, and copies again what differs.
//
// A value arrives as it was at a moment, and the one that was read last counts. So anything may be done twice: after a lost connection the
// same keys are read once more, and what was not told is found by another pass. Of a cluster, each master is read so, all at once.
type Scan struct {
	Import // Path is the source's name in messages, and Progress is not used
	From   string
	Source Dialer
	Share  int // of the source's time that may be taken, in percent
	// Scanning, where it is set, is told each second how far it is.
	Scanning func(Scanning)
	// Advise, where it is set, is told what the user should know or could change.
	Advise func(text string)
}

// ErrForbidden is wrapped by errors of a Follow whose source lets nobody follow it. A Scan can take its place.
var ErrForbidden = psync.ErrForbidden

// Scanning is how far a Scan is.
type Scanning struct {
	Step      string
	Done, All int64 // keys of the pass; All is what the source had when it began, and 0 where there is no pass
	Waiting   int   // keys that have changed, and are to be read again
	Copied    int64 // keys that were read and written since the start
	Lost      error // why it does not get on; nil: it does
}

// Scanned is what became of a source's data.
type Scanned struct {
	Imported
	Reread  int64       // keys that were read again, since they had changed
	Mended  int64       // keys that the last pass has found different
	Others  int64       // keys that the server has and the source has not: they were there before
	Secret  ServerError // why the source does not tell its functions; empty: it does, or has none
	Aborted bool        // the last pass did not come to its end
}

// Whole says that the server has all that the source had.
func (r *Scanned) Whole() bool { return r.Imported.Whole() && r.Secret == "" && !r.Aborted }

// Run copies until finish ends, and then compares. If abort ends too, so does that. An error that wraps ErrRefused came before any key was
// changed.
func (o Scan) Run(finish, abort context.Context) (done *Scanned, err error) {
	begun := time.Now()
	all, err := o.scanners()
	defer func() {
		for _, s := range all {
			s.drop()
			err = errors.Join(err, s.restoreSource())
		}
	}()
	for _, s := range all {
		if err == nil {
			err = s.listen(finish)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("%w; %w", err, ErrRefused)
	}
	err = allDo(finish, all, (*scanner).follow)
	done = &Scanned{}
	for _, s := range all {
		done.add(s)
	}
	if err != nil {
		if finish.Err() != nil {
			err = errInterrupted
		}
		return nil, fmt.Errorf("%w; %d keys had been copied: import again with --existing replace", err, done.Keys)
	}
	if o.Advise != nil {
		o.Advise(fmt.Sprintf("a last pass makes %s like the source: what others write there before the import has ended is lost", o.To))
	}
	err = allDo(abort, all, (*scanner).finish)
	done = &Scanned{Aborted: abort.Err() != nil}
	for _, s := range all {
		done.add(s)
	}
	if done.Took = time.Since(begun); done.Aborted {
		err = nil
	}
	return done, err
}

// add adds what has come from one master.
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

// allDo has all scanners do something. An error of one ends the others.
func allDo(ctx context.Context, all []*scanner, do func(s *scanner, ctx context.Context) error) (err error) {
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
		err = <-failed // what follows, follows from that
	}
	return err
}

// scanners finds the masters of the source, and refuses what cannot be done before anything is changed.
func (o *Scan) scanners() ([]*scanner, error) {
	if o.Existing == Keep {
		return nil, errors.New("--existing keep is for files: what a running server changes later would meet other values than it had")
	}
	if o.Share < 1 || o.Share > 100 {
		return nil, fmt.Errorf("%d %% of the source's time is no share of it", o.Share)
	}
	of, err := Connect(&o.Source, o.From)
	if of == nil {
		return nil, fmt.Errorf("%s: %w", o.Path, err)
	}
	defer of.Close()
	var refused ServerError
	if errors.As(err, &refused) && refused.code() == "NOPERM" { // other refusals are those of services without clusters
		return nil, fmt.Errorf("%s does not say whether it is a node of a cluster: %w; there, ACL SETUSER name +cluster|slots", o.Path, refused)
	}
	of.mu.Lock()
	slots := of.mu.slots
	of.mu.Unlock()
	var all []*scanner
	for _, n := range of.masters() {
		all = append(all, &scanner{
			Scan: o, changes: newChanges(), loaded: map[string]bool{}, bringsFunctions: len(all) == 0, restoreSource: func() error { return nil },
			from: &origin{dialer: &o.Source, address: n.address, share: o.Share},
			owns: func(key []byte) bool { return slots[keyspace.Slot(key)] == n.address },
		})
	}
	reportTogether(all, o.Scanning)
	if len(all) == 1 {
		all[0].from.address = o.From // a lone server may announce an address that is not to be reached from here
		all[0].owns, all[0].isOnlyMaster = func([]byte) bool { return true }, true
	}
	for _, s := range all {
		if err := s.check(); err != nil {
			return all, err
		}
	}
	return all, nil
}

// check says why a master cannot be copied to where it shall be.
func (s *scanner) check() error {
	if err := s.connect(); err != nil {
		return err
	}
	dbs, err := s.from.databases()
	if err != nil {
		return fmt.Errorf("%s: %w", s.Path, err)
	}
	for _, n := range s.target.masters() {
		for db := range dbs {
			if _, err := s.target.askNode(n, db, []byte("DBSIZE")); err != nil {
				return fmt.Errorf("database %d of %s: %w", db, n.address, err)
			}
		}
		keys, err := s.target.askNode(n, 0, []byte("INFO"), []byte("keyspace"))
		if err != nil {
			return fmt.Errorf("%s: %w", n.address, err)
		}
		if s.Existing == Refuse && strings.Contains(string(keys.text), ":keys=") {
			return fmt.Errorf("%s has keys already: empty it with FLUSHALL, or choose --existing replace", n.address)
		}
	}
	return nil
}

// reports puts together how far the scanners of a source are.
type reports struct {
	lock.Leaf
	to       func(Scanning)
	of       map[*scanner]Scanning
	step     string // that was told last
	reported time.Time
}

// reportTogether has the scanners report their sum. A scanner that has not reported yet counts as copying.
func reportTogether(all []*scanner, to func(Scanning)) {
	r := &reports{to: to, of: map[*scanner]Scanning{}}
	for _, s := range all {
		s.reports, r.of[s] = r, Scanning{Step: copying}
	}
}

// tell is told how far one of them is, and passes it on about once a second, and when another step begins.
func (r *reports) tell(s *scanner, now Scanning) {
	r.Lock()
	defer r.Unlock()
	r.of[s] = now
	sum, steps := Scanning{}, []string{copying, following, comparing}
	for _, one := range r.of {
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
	if r.to != nil && (sum.Step != r.step || time.Since(r.reported) >= time.Second) {
		r.step, r.reported = sum.Step, time.Now()
		r.to(sum)
	}
}
