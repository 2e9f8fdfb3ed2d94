package transfer

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/psync"
)

// An import claims each database that it writes (engine/keyspace/claims.go). The claim of one of them, its home, is the stage.
// The others are its members, whose claims only name the home. The home is claimed first and released last.

const memberPrefix = "member of "

func memberClaim(home int) string { return memberPrefix + strconv.Itoa(home) }

// parseMemberClaim is the inverse of memberClaim. ok is false for a stage.
func parseMemberClaim(text string) (home int, ok bool) {
	number, ok := strings.CutPrefix(text, memberPrefix)
	home, err := strconv.Atoi(number)
	return home, ok && err == nil
}

// claimsOtherSlots reports whether an import may have claims in other slots than slot 0.
func claimsOtherSlots(s *psync.Stage) bool { return isScan(s) || fromCluster(s) }

// claimOf returns the text of the claim in slot 0 of a database, or "" if there is none.
func (t *Target) claimOf(db int) (string, error) {
	r, _, err := t.Ask(db, true, []byte("IMPORT.GET"), []byte(keyspace.ClaimName(0)))
	return string(r.text), err
}

// storeOtherClaims stores a text as the claim of all slots of a database except slot 0. An empty text removes those claims.
func (t *Target) storeOtherClaims(db int, text string) error {
	return t.storeInOtherSlots(stageLocation{claimed: true, db: db}, func(uint16) string { return text })
}

// releaseDatabase removes the claim of slot 0 of a database. With allSlots, it first removes those of the others.
func (t *Target) releaseDatabase(db int, allSlots bool) error {
	if allSlots {
		if err := t.storeOtherClaims(db, ""); err != nil {
			return err
		}
	}
	_, _, err := t.Ask(db, true, []byte("IMPORT.SET"), []byte(keyspace.ClaimName(0)), nil)
	return err
}

// hasKeys reports whether a database of a target without cluster mode has keys.
func (t *Target) hasKeys(db int) (has bool, err error) {
	err = retryBriefly(func() error {
		r, err := t.callNode(t.nodeAt(t.seed), db, []byte("DBSIZE"))
		has = r.n > 0
		return err
	})
	if err != nil {
		return false, fmt.Errorf("database %d of %s: %w", db, t.seed, err)
	}
	return has, nil
}

// retryBriefly calls an idempotent function until it succeeds or fails permanently, for up to retryTimeout.
func retryBriefly(do func() error) error {
	for end := time.Now().Add(retryTimeout); ; time.Sleep(retryDelay) {
		if err := do(); err == nil || !isRetryable(err) || time.Now().After(end) {
			return err
		}
	}
}

// errDatabaseInUse is wrapped if an import needs a database that others use.
var errDatabaseInUse = errors.New("free that database, or cancel the import and choose other databases with --db")

// databaseClaims has the databases of one import. Its methods are safe for concurrent use.
type databaseClaims struct {
	dialer          *Dialer // in importer mode; its location is the home
	address, source string  // of the target, and the URL in the stage
	// needsOneShard is set if transactions may combine the databases.
	needsOneShard bool

	held atomic.Pointer[keyspace.DatabaseSet]
	turn chan struct{} // a semaphore, which guards changes
	// inOtherSlots has the databases that may have claims in other slots than slot 0.
	inOtherSlots keyspace.DatabaseSet
}

// newDatabaseClaims returns the claims of f, which continues the import earlier unless that is nil.
func (f *follower) newDatabaseClaims(earlier *Running) *databaseClaims {
	c := &databaseClaims{dialer: &f.importDialer, address: f.To, source: f.Path, needsOneShard: !f.scans, turn: make(chan struct{}, 1)}
	c.held.Store(new(keyspace.DatabasesOf(c.dialer.location.db)))
	if earlier != nil {
		c.held.Store(&earlier.Databases)
		if earlier.Stage.Copies() && claimsOtherSlots(earlier.Stage) {
			c.inOtherSlots = earlier.Databases
		}
	}
	return c
}

// databases returns the claimed databases. It is empty for a nil c.
func (c *databaseClaims) databases() keyspace.DatabaseSet {
	if c == nil {
		return keyspace.DatabaseSet{}
	}
	return *c.held.Load()
}

// withTarget calls do with a new connection to the target, while no other call is in progress.
func (c *databaseClaims) withTarget(do func(t *Target) error) error {
	c.turn <- struct{}{}
	defer func() { <-c.turn }()
	var t *Target
	err := retryBriefly(func() (err error) {
		if t, err = Connect(c.dialer, c.address); err != nil && t != nil {
			t.Close()
		}
		return err
	})
	if err != nil {
		return err
	}
	defer t.Close()
	return do(t)
}

// begin completes the claims of a new copy, whose stage has been stored. The caller has checked whether they may have keys.
func (c *databaseClaims) begin(wanted keyspace.DatabaseSet) error {
	return c.withTarget(func(t *Target) error {
		return c.claim(t, wanted.Union(c.databases()), false)
	})
}

// extend claims those of the databases that the import does not have yet. They must be empty, whatever the policy for existing
// keys: the user could not know that the source would use them. It does nothing for a nil c.
func (c *databaseClaims) extend(needed keyspace.DatabaseSet) error {
	if c == nil || needed.Minus(c.databases()).IsZero() {
		return nil
	}
	return c.withTarget(func(t *Target) error {
		if err := c.verify(t); err != nil {
			return err
		}
		return c.claim(t, needed.Minus(c.databases()), true)
	})
}

// verify returns errImportLost unless the home still has a stage of this import.
func (c *databaseClaims) verify(t *Target) error {
	text, err := t.claimOf(c.dialer.location.db)
	if err != nil {
		return err
	}
	if stage, err := parseStage(text); err != nil || stage.URL() != c.source {
		return errImportLost
	}
	return nil
}

// claim claims databases in all shards that have them.
func (c *databaseClaims) claim(t *Target, databases keyspace.DatabaseSet, mustBeEmpty bool) error {
	p, err := t.placement()
	if err == nil && c.needsOneShard {
		err = p.checkTogether(databases.Union(c.databases()))
	}
	if err != nil {
		return err
	}
	home := c.dialer.location.db
	for db := range databases.All() {
		if db != home {
			if err := claimMember(t, db, home, mustBeEmpty); err != nil {
				return err
			}
		}
		c.held.Store(new(c.databases().Union(keyspace.DatabasesOf(db))))
		if !p.isSpread(db) {
			continue
		}
		c.inOtherSlots = c.inOtherSlots.Union(keyspace.DatabasesOf(db))
		if err := t.storeOtherClaims(db, memberClaim(home)); err != nil {
			return err
		}
	}
	return nil
}

// errSpread is wrapped if a database was spread after it had been claimed.
var errSpread = errors.New("was spread over shards during the import, so keys may have been expired, evicted or changed")

// checkNotSpread fails if a database has slots in a shard without its claim. The cluster refuses to spread a claimed database,
// but not if that is forced or has begun before the claim. It does nothing for a nil c.
func (c *databaseClaims) checkNotSpread() error {
	if c == nil {
		return nil
	}
	return c.withTarget(func(t *Target) error {
		var p placement
		err := retryBriefly(func() (err error) {
			p, err = t.placement()
			return err
		})
		for db := range c.databases().All() {
			if p.isSpread(db) && (c.needsOneShard || !c.inOtherSlots.Has(db)) {
				return fmt.Errorf("database %d of the target %w", db, errSpread)
			}
		}
		return err
	})
}

// claimMember claims slot 0 of a database, unless another import has it.
func claimMember(t *Target, db, home int, mustBeEmpty bool) error {
	checkEmpty := func() error {
		if !mustBeEmpty {
			return nil
		}
		full, err := t.hasKeys(db)
		if full {
			return fmt.Errorf("the source has begun to use database %d, which has other keys on the target: %w", db, errDatabaseInUse)
		}
		return err
	}
	if err := checkEmpty(); err != nil { // before its clients get any error
		return err
	}
	err := retryBriefly(func() error {
		return t.withControlConn(t.nodeAt(t.seed), db, func(c *conn) error { return c.claimIfFree(db, memberClaim(home)) })
	})
	if err != nil {
		return err
	}
	if err := checkEmpty(); err != nil {
		return errors.Join(err, t.releaseDatabase(db, false))
	}
	return nil
}

// claimIfFree stores text as the claim of the selected database db, unless it has another one.
func (c *conn) claimIfFree(db int, text string) error {
	name := keyspace.ClaimName(0)
	if _, err := c.callStrings("WATCH", name); err != nil {
		return err
	}
	found, err := c.callStrings("IMPORT.GET", name)
	if err != nil {
		return err
	}
	if !found.null && string(found.text) != text {
		return fmt.Errorf("another import has database %d of the target: %w", db, errDatabaseInUse)
	}
	var q commandBatch
	q.add([]byte("MULTI"))
	q.add([]byte("IMPORT.SET"), []byte(name), []byte(text))
	q.add([]byte("EXEC"))
	return c.callBatch(&q, func(_ int, r reply, refused ServerError) error {
		switch {
		case refused != "":
			return refused
		case r.null:
			return errWatchAborted
		case len(r.list) == 1 && r.list[0].refused != "":
			return r.list[0].refused
		}
		return nil
	})
}

// flush deletes all keys of the claimed databases. Their claims in slot 0 stay.
func (c *databaseClaims) flush(t *Target) error {
	for db := range c.databases().All() {
		if _, _, err := t.Ask(db, true, []byte("FLUSHDB"), []byte("SYNC")); err != nil {
			return err
		}
	}
	return nil
}

// release ends the import, unless it has been lost. masters have their stages in the home.
func (c *databaseClaims) release(masters []*master) error {
	return c.withTarget(func(t *Target) error {
		if err := c.verify(t); err != nil {
			return err
		}
		for _, m := range masters[1:] {
			if err := t.storeStage(m.home, ""); err != nil {
				return err
			}
		}
		home := c.dialer.location.db
		for db := range c.databases().Minus(keyspace.DatabasesOf(home)).All() {
			if err := t.releaseDatabase(db, c.inOtherSlots.Has(db)); err != nil {
				return err
			}
		}
		return t.releaseDatabase(home, c.inOtherSlots.Has(home))
	})
}
