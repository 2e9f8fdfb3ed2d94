package acl

import (
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/rights"
)

// The clients of a user with one database start in it, and need not select it. Allowing that user further databases must not move them
// to database 0, so the user then gets the rule startdb.

const startPrefix = "startdb="

// StartRuleLevel is the feature level from which a user may have the rule startdb.
const StartRuleLevel = 15

// startRule is a user's rule startdb. It is dropped if the user may not use its database.
type startRule struct {
	db    int
	isSet bool
}

// apply returns false for any other rule.
func (s *startRule) apply(rule string) (ok bool, err error) {
	number, ok := strings.CutPrefix(strings.ToLower(rule), startPrefix)
	if !ok {
		return false, nil
	}
	db, err := strconv.ParseUint(number, 10, 31)
	if err != nil {
		return true, rights.ErrSyntax
	}
	*s = startRule{db: int(db), isSet: true}
	return true, nil
}

// HasStartRule reports whether the user has the rule startdb.
func (u *User) HasStartRule() bool { return u.start.isSet }

// StartDatabase returns the database in which the user's clients start. It need not exist, and 0 need not be allowed.
func (u *User) StartDatabase() int {
	if u.start.isSet {
		return u.start.db
	}
	db, _ := u.Rights.SoleDatabase()
	return db
}

// KeepingStartOf returns u, or a copy whose clients start in the same database as those of its earlier version. A rule startdb, or
// the loss of that database, moves them.
func (u *User) KeepingStartOf(earlier *User) *User {
	db := earlier.StartDatabase()
	if u.start.isSet || u.StartDatabase() == db || !u.Rights.AllowsDatabase(db) {
		return u
	}
	next := *u
	next.start = startRule{db: db, isSet: true}
	next.precompute()
	return &next
}
