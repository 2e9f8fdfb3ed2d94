package transfer

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/psync"
)

// An import from a running server claims only its databases. It has the whole server instead if that is in cluster mode, and so
// has one database, or if REPLICAOF makes it a replica.

// sourceDatabases lists the databases of a source that have keys.
type sourceDatabases func() (map[int]keyCounts, error)

// locate decides where the import stores its stage. It sets f.wanted, f.claims, and f.initialStage if the run continues or
// replaces an earlier one. It changes nothing on the target.
func (f *follower) locate(inUse sourceDatabases) error {
	all, err := f.target.imports()
	if err != nil {
		return err
	}
	if len(all) == 1 && !all[0].at.claimed {
		return f.continueImport(all[0])
	}
	if f.Resumes {
		return errImportLost
	}
	if f.Within && len(all) > 0 {
		return f.errOccupied(all[0])
	}
	if f.Within || f.target.isCluster() {
		return nil
	}
	isSame := func(r *Running) bool { return r.Source() == f.Path && r.Map().String() == f.Databases.String() }
	if i := slices.IndexFunc(all, isSame); i >= 0 {
		return f.continueImport(all[i])
	}
	if f.wanted, err = f.targetDatabases(inUse); err != nil {
		return err
	}
	all = slices.DeleteFunc(all, func(r *Running) bool {
		return !r.covers(f.wanted) && !f.wanted.Has(r.at.db)
	})
	switch {
	case len(all) == 1 && all[0].Stage != nil && (!all[0].Stage.Copies() || all[0].Databases.Minus(f.wanted).IsZero()):
		return f.continueImport(all[0]) // the source may have another address now
	case len(all) > 0:
		return f.errOccupied(all[0])
	}
	f.useClaims(stageLocation{claimed: true, db: f.wanted.First()}, nil)
	return nil
}

// continueImport makes this run the successor of an earlier one.
func (f *follower) continueImport(r *Running) error {
	if r.Stage.Databases != f.Databases.String() || f.scans && !r.Stage.Copies() || f.scans && f.Existing == Refuse {
		return f.errOccupied(r)
	}
	f.initialStage = r.Stage
	if r.at.claimed {
		f.wanted = f.wanted.Union(f.Databases.targets())
		f.useClaims(r.at, r)
	}
	return nil
}

func (f *follower) useClaims(at stageLocation, earlier *Running) {
	f.Dialer.location, f.importDialer.location = at, at
	f.claims = f.newDatabaseClaims(earlier)
}

// errOccupied returns the error for an import that is in the way.
func (f *follower) errOccupied(r *Running) error {
	remedy := "finish it, or abandon it with larder import cancel"
	if r.at.claimed {
		remedy = fmt.Sprintf("%s --db %d, or choose other databases with --db", remedy, r.Databases.First())
	}
	if r.Map() != nil {
		return fmt.Errorf("%s has an unfinished import %s, begun with --db %s: %s", f.To, r, r.Map(), remedy)
	}
	return fmt.Errorf("%s has an unfinished import %s: %s", f.To, r, remedy)
}

// targetDatabases returns the databases that a new import claims at first.
func (f *follower) targetDatabases(inUse sourceDatabases) (keyspace.DatabaseSet, error) {
	if f.Databases != nil {
		return f.Databases.targets(), nil
	}
	databases, err := inUse()
	if err != nil || len(databases) == 0 {
		return keyspace.DatabasesOf(0), err
	}
	return databaseSetOf(slices.Collect(maps.Keys(databases))...)
}

// databaseSetOf is keyspace.DatabasesOf for numbers that stem from a source.
func databaseSetOf(databases ...int) (keyspace.DatabaseSet, error) {
	for _, db := range databases {
		if db >= keyspace.Databases {
			err := fmt.Errorf("the source uses database %d, which Larder lacks: renumber it with --db", db)
			return keyspace.DatabaseSet{}, kindError{err, errIncompatible}
		}
	}
	return keyspace.DatabasesOf(databases...), nil
}

// usedDatabases returns the databases that have keys, according to INFO.
func (t *Target) usedDatabases() (used keyspace.DatabaseSet, err error) {
	for _, n := range t.masters() {
		r, err := t.callNode(n, 0, []byte("INFO"), []byte("keyspace"))
		if err != nil {
			return used, fmt.Errorf("%s: %w", n.address, err)
		}
		more, err := databaseSetOf(slices.Collect(maps.Keys(parseKeyspaceInfo(string(r.text))))...)
		if err != nil {
			return used, err
		}
		used = used.Union(more)
	}
	return used, nil
}

// occupiedDatabases returns the databases of the import that have keys. It fails if the target lacks one.
func (f *follower) occupiedDatabases() (occupied keyspace.DatabaseSet, err error) {
	if f.claims == nil {
		return f.target.usedDatabases()
	}
	for db := range f.wanted.Union(f.claims.databases()).All() {
		if full, err := f.target.hasKeys(db); err != nil {
			return occupied, err
		} else if full {
			occupied = occupied.Union(keyspace.DatabasesOf(db))
		}
	}
	return occupied, nil
}

// prepareCopy sets f.stage for a new copy, and applies the policy for existing keys.
func (f *follower) prepareCopy() error {
	occupied, err := f.occupiedDatabases()
	if err != nil {
		return err
	}
	before := f.initialStage
	startsOver := before != nil && before.Alone && before.URL() == f.Path
	if startsOver { // its keys are to be deleted
		occupied = occupied.Minus(f.claims.databases().OrAll())
	}
	f.stage = psync.Stage{Source: f.stageSource(), Alone: occupied.IsZero(), Databases: f.Databases.String()}
	switch {
	case f.Existing != Refuse:
	case before != nil && !startsOver:
		return fmt.Errorf("%s holds a partial copy of %s: abandon it with larder import cancel and delete its keys, or use --existing replace", f.To, before.URL())
	case !occupied.IsZero():
		remedies := []string{"delete them", "use --existing replace"}
		if f.claims != nil {
			remedies = append(remedies, fmt.Sprintf("import into an unused database, as with --db %d:N", f.sourceOf(occupied.First())))
		}
		return fmt.Errorf("%s already has keys in %s, which could conflict with the source's writes: %s",
			f.To, describeDatabases(occupied), strings.Join(remedies, ", or "))
	}
	return nil
}

func (f *follower) sourceOf(target int) int {
	db, _ := f.Databases.source(target)
	return db
}
