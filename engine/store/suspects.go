package store

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"

	"github.com/cockroachdb/pebble/v2"

	"github.com/larder-db/larder/internal/lock"
)

// Every error about a damaged table or value file names the file. The store remembers these names, so that a repair reads
// and replaces only those files.

var dataFileName = regexp.MustCompile(`\b\d{6,}\.(?:sst|val)\b`)

// maxSuspects limits the number of names that a store remembers.
const maxSuspects = 1 << 16

// suspect is a file that an error has named.
type suspect struct {
	cause    error
	current  bool // the store had the file when this was last checked
	replaced bool // it has not any more; reads that began earlier may still report it
}

// suspects holds the suspects by file name.
type suspects struct {
	lock.Leaf
	byName map[string]suspect
}

// note records the files that err names. It reports false if all of them have been replaced.
func (x *suspects) note(err error) (relevant bool) {
	names := dataFileName.FindAllString(err.Error(), -1)
	x.Lock()
	defer x.Unlock()
	if x.byName == nil || len(x.byName) >= maxSuspects {
		x.byName = map[string]suspect{}
	}
	for _, name := range names {
		if _, known := x.byName[name]; !known {
			x.byName[name] = suspect{cause: err}
		}
		relevant = relevant || !x.byName[name].replaced
	}
	return relevant || len(names) == 0
}

// forget removes a file that has been restored.
func (x *suspects) forget(name string) {
	x.Lock()
	defer x.Unlock()
	delete(x.byName, name)
}

// trackSuspects makes the store remember the files that it reports to Options.Damaged.
func (s *Store) trackSuspects() {
	if report := s.options.Damaged; report != nil {
		s.options.Damaged = func(err error) {
			if s.suspects.note(err) {
				report(err)
			}
		}
	}
}

// NoteDamage records damage that was found by other means than a read of this store, such as by ScrubNext or in a clone.
// It does not call Options.Damaged.
func (s *Store) NoteDamage(err error) { s.suspects.note(err) }

// damagedFiles is the part of a store's files that errors have named.
type damagedFiles struct {
	tables []pebble.SSTableInfo
	values []*valueFile
	cause  error // one of the errors; nil if there are no files
}

// damagedFiles returns the suspects that the store still has.
func (s *Store) damagedFiles() (d damagedFiles, err error) {
	x := &s.suspects
	x.Lock()
	named := maps.Clone(x.byName)
	x.Unlock()
	if err := s.usable(); err != nil || len(named) == 0 {
		return d, err
	}
	current := map[string]bool{}
	isNamed := func(name string) bool {
		found, ok := named[name]
		if ok {
			current[name], d.cause = true, found.cause
		}
		return ok
	}
	if err := s.eachTable(func(t *pebble.SSTableInfo) {
		if isNamed(fmt.Sprintf("%06d.sst", uint64(t.BackingSSTNum))) {
			d.tables = append(d.tables, *t)
		}
	}); err != nil {
		return d, fmt.Errorf("%w: %w", ErrNotPatchable, err)
	}
	for _, f := range s.values.current.Load().files {
		if isNamed(valueFileName(f.number)) {
			d.values = append(d.values, f)
		}
	}
	x.Lock()
	defer x.Unlock()
	for name, found := range named {
		if current[name] || found.current || found.replaced {
			x.byName[name] = suspect{cause: found.cause, current: current[name], replaced: !current[name]}
		} else {
			delete(x.byName, name)
		}
	}
	return d, nil
}

// KnownDamage returns the error about a damaged file that the store still has, or nil if it knows of none. It does no I/O.
func (s *Store) KnownDamage() error {
	d, _ := s.damagedFiles() // without a list of the tables, PlanPatch fails too
	return d.cause
}

// FindDamage verifies all files, so that KnownDamage and PlanPatch know of their damage.
func (s *Store) FindDamage(ctx context.Context) error {
	pace := func(bytes int) error {
		s.options.Steps.Repair(bytes)
		return ctx.Err()
	}
	for c := new(ScrubCursor); ; {
		more, damage, err := s.ScrubNext(c, pace)
		if errors.Is(damage, ErrCorrupt) {
			s.suspects.note(damage)
		}
		if errors.Is(err, ErrCorrupt) {
			return fmt.Errorf("%w: %w", ErrNotPatchable, err)
		}
		if !more {
			return err
		}
	}
}
