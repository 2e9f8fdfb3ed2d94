package transfer

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/psync"
)

// Running is an unfinished import from a running server. Its importer may be another process, or may have died.
type Running struct {
	// Stage is nil if only some of the claims remain, because a cancellation was interrupted.
	Stage *psync.Stage
	// Databases has the target's databases that it has claimed. It is empty if the import has the whole server.
	Databases keyspace.DatabaseSet
	at        stageLocation
}

// covers reports whether the import has one of the databases.
func (r *Running) covers(databases keyspace.DatabaseSet) bool {
	return r.Databases.OrAll().Overlaps(databases)
}

// Source returns the URL of the source.
func (r *Running) Source() string {
	if r.Stage == nil {
		return "an unknown source"
	}
	return r.Stage.URL()
}

// Map returns the databases that the import has selected.
func (r *Running) Map() (m DatabaseMap) {
	if r.Stage != nil {
		m, _ = ParseDatabaseMap(r.Stage.Databases) // parseStage has validated it
	}
	return m
}

// State describes the progress in a few words.
func (r *Running) State() string {
	switch {
	case r.Stage == nil:
		return "partly cancelled"
	case isScan(r.Stage):
		return "scanning"
	case r.Stage.Copies():
		return "copying"
	case fromCluster(r.Stage):
		return "following"
	}
	return fmt.Sprintf("following, at offset %d", r.Stage.Offset)
}

// String names the source and the databases.
func (r *Running) String() string {
	if r.Databases.IsZero() {
		return fmt.Sprintf("from %s into the whole server", r.Source())
	}
	return fmt.Sprintf("from %s into %s", r.Source(), describeDatabases(r.Databases))
}

func describeDatabases(s keyspace.DatabaseSet) string {
	if s.Len() == 1 {
		return "database " + s.String()
	}
	return "databases " + s.String()
}

// imports returns the unfinished imports, ordered by their home databases. One that has the whole server is the only one.
func (t *Target) imports() ([]*Running, error) {
	whole, err := t.readStage(stageLocation{}, 0)
	switch {
	case err != nil:
		return nil, err
	case whole != nil:
		return []*Running{{Stage: whole}}, nil
	case t.isCluster():
		return nil, nil
	}
	byHome := map[int]*Running{}
	for db := range keyspace.Databases {
		text, err := t.claimOf(db)
		if endsClaims(err) {
			break
		} else if err != nil {
			return nil, fmt.Errorf("database %d: %w", db, err)
		} else if text == "" {
			continue
		}
		home, isMember := parseMemberClaim(text)
		if !isMember {
			home = db
		}
		if byHome[home] == nil {
			byHome[home] = &Running{at: stageLocation{claimed: true, db: home}}
		}
		r := byHome[home]
		r.Databases = r.Databases.Union(keyspace.DatabasesOf(db))
		if isMember {
			continue
		}
		if r.Stage, err = parseStage(text); err != nil {
			return nil, err
		}
	}
	return slices.SortedFunc(maps.Values(byHome), func(a, b *Running) int { return a.at.db - b.at.db }), nil
}

// endsClaims reports whether an error of claimOf means that neither this database nor a higher one can be claimed.
func endsClaims(err error) bool {
	refused, ok := errors.AsType[ServerError](err)
	return ok && (strings.Contains(string(refused), "out of range") || strings.Contains(string(refused), "no import has this name"))
}

// ListImports returns the unfinished imports into the server at address.
func ListImports(d *Dialer, address string) ([]*Running, error) {
	t, err := Connect(d, address)
	if t == nil {
		return nil, err
	}
	defer t.Close()
	return t.imports()
}

// Errors of FindImport.
var (
	ErrNoImport  = errors.New("no import from a running server is in progress")
	ErrAmbiguous = errors.New("several imports are in progress: choose one with --db and the number of one of its databases")
)

// FindImport returns the only unfinished import into the server at address that has a target database of m. With a nil map, there
// must be no other import.
func FindImport(d *Dialer, address string, m DatabaseMap) (*Running, error) {
	all, err := ListImports(d, address)
	if err != nil {
		return nil, err
	}
	all = slices.DeleteFunc(all, func(r *Running) bool { return !r.covers(m.targets().OrAll()) })
	switch {
	case len(all) == 1:
		return all[0], nil
	case len(all) == 0 && m != nil:
		return nil, fmt.Errorf("%w in %s of %s", ErrNoImport, describeDatabases(m.targets()), address)
	case len(all) == 0:
		return nil, fmt.Errorf("%w at %s", ErrNoImport, address)
	}
	var list strings.Builder
	for _, r := range all {
		fmt.Fprintf(&list, "\n  %s", r)
	}
	return nil, fmt.Errorf("%w%s", ErrAmbiguous, &list)
}

// Cancel abandons an import into the server at address, even if its importer is still running. The keys that have been imported
// stay, and expire again.
func (r *Running) Cancel(d *Dialer, address string) error {
	if !r.at.claimed {
		return GiveUp(d, address)
	}
	t, err := Connect(d, address)
	if t != nil {
		defer t.Close()
	}
	if err != nil {
		return err
	}
	if r.Stage != nil { // first, so that the importer claims no further database
		if err := t.releaseDatabase(r.at.db, claimsOtherSlots(r.Stage)); err != nil {
			return err
		}
		if r.Stage.Copies() { // such an importer only polls its claim, and writes until then
			time.Sleep(claimTakeoverDelay)
		}
	}
	all, err := t.imports()
	for _, rest := range all {
		if rest.at != r.at || rest.Stage != nil {
			continue
		}
		for db := range rest.Databases.All() {
			if err := t.releaseDatabase(db, r.Stage == nil || isScan(r.Stage)); err != nil {
				return err
			}
		}
	}
	return err
}
