package rights

//lint:file-ignore ST1005 the messages are Valkey's

import (
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/value"
)

// ErrDatabaseRange is the error of a db= rule with a negative or too large number.
var ErrDatabaseRange = errors.New("The provided database ID is out of range")

// AllDatabases is the DatabaseUse.DB of a command that affects or reveals every database.
const AllDatabases = -1

// DatabaseUse is a database that a command accesses.
type DatabaseUse struct {
	DB int
	At int // index of the argument to name in a denial, or 0 for the command itself
}

// databaseSet holds the databases that a selector allows. The zero value allows all.
type databaseSet struct {
	restricted bool
	list       []int // sorted; never modified in place
}

func (d *databaseSet) has(db int) bool {
	if !d.restricted {
		return true
	}
	_, found := slices.BinarySearch(d.list, db)
	return found
}

// apply applies alldbs, resetdbs or db=. It returns false for any other rule, and changes nothing after an error.
func (d *databaseSet) apply(rule string) (ok bool, err error) {
	switch rule = strings.ToLower(rule); rule {
	case "alldbs", "resetdbs":
		*d = databaseSet{restricted: rule == "resetdbs"}
		return true, nil
	}
	numbers, ok := strings.CutPrefix(rule, "db=")
	if !ok {
		return false, nil
	}
	var list []int
	for number := range strings.SplitSeq(numbers, ",") {
		db, err := strconv.ParseInt(strings.TrimLeft(number, " "), 10, 64)
		if errors.Is(err, strconv.ErrSyntax) {
			return true, ErrSyntax
		} else if db < 0 || db > math.MaxInt32 {
			return true, ErrDatabaseRange
		}
		list = append(list, int(db))
	}
	slices.Sort(list)
	*d = databaseSet{true, slices.Compact(list)}
	return true, nil
}

// rule returns the rule that recreates the set.
func (d *databaseSet) rule() string {
	switch {
	case !d.restricted:
		return "alldbs"
	case len(d.list) == 0:
		return "resetdbs"
	}
	numbers := make([]string, len(d.list))
	for i, db := range d.list {
		numbers[i] = strconv.Itoa(db)
	}
	return "db=" + strings.Join(numbers, ",")
}

// allows reports whether the set has all databases of a call. If not, it sets at to the index of the denied argument.
func (d *databaseSet) allows(call *Call, at *int) bool {
	for _, use := range call.Databases {
		if !d.has(use.DB) {
			*at = use.At
			return false
		}
	}
	return true
}

// Databases returns the selector's rule about databases: alldbs, resetdbs or db=.
func (s *Selector) Databases() string { return s.databases.rule() }

// Bound reports whether any selector is restricted to some databases. If not, Call.Databases may be left empty.
func (r *Rights) Bound() bool { return r.restricted }

// Bound is Rights.Bound for limits.
func (l *Limits) Bound() bool {
	return slices.ContainsFunc(l.selectors, func(s selectorLimits) bool { return s.databases.restricted })
}

// In returns the permissions that apply within a database, or within AllDatabases.
func (r *Rights) In(db int) *Rights {
	if !r.restricted {
		return r
	}
	return New(slices.DeleteFunc(slices.Clone(r.selectors), func(s *Selector) bool { return !s.databases.has(db) }))
}

// AllowsKeyIn is AllowsKey for a key of the database db.
func (r *Rights) AllowsKeyIn(db int, c *Command, key []byte, access Access) bool {
	budget := maxComparisons
	for _, s := range r.selectors {
		if s.allowed.has(c.id) && s.databases.has(db) && s.allowsKey(key, access, &budget) {
			return true
		}
	}
	return false
}

// MayKnowIn reports whether the user may read or write a key of the database db, and therefore may see its name.
func (r *Rights) MayKnowIn(db int, key []byte) bool {
	budget := maxComparisons
	return slices.ContainsFunc(r.selectors, func(s *Selector) bool { return s.databases.has(db) && s.allowsKey(key, 0, &budget) })
}

// MayHearIn reports whether the user may receive a notification about the database db on a channel.
func (r *Rights) MayHearIn(db int, channel []byte) bool {
	budget := value.MostCompared
	return slices.ContainsFunc(r.selectors, func(s *Selector) bool { return s.databases.has(db) && s.allowsChannel(channel, false, &budget) })
}

// LimitsIn returns the text of limits in which the selectors for other databases than db allow nothing.
func LimitsIn(limits string, db int) string {
	if limits == "" {
		return ""
	}
	l := ReadLimits([]byte(limits))
	if !l.Bound() {
		return limits
	}
	lines := strings.Split(limits, "\n")
	for i, line := range lines {
		if !l.selectors[i].databases.has(db) { // keep only the user's name and the renamed commands
			kept := slices.DeleteFunc(strings.Split(line, " "), func(rule string) bool { return !strings.HasPrefix(rule, "@") && !strings.HasPrefix(rule, "=") })
			lines[i] = strings.Join(append(kept, "-@all"), " ")
		}
	}
	return strings.Join(lines, "\n")
}

// ReadsAllIn reports whether a selector allows the database db, the named command, and reading every key.
func (l *Limits) ReadsAllIn(db int, name string, args [][]byte) bool {
	return slices.ContainsFunc(l.selectors, func(s selectorLimits) bool {
		return s.databases.has(db) && s.allowsReadingAllKeys() && s.allowsCommand(name, args)
	})
}

// outranks reports whether the denial d of one selector is reported rather than that of another. As in Valkey, a denied
// database ranks lowest.
func (d Denial) outranks(other Denial) bool {
	return d != DeniedDatabase && (other == DeniedDatabase || d > other)
}

// AllowsDatabase reports whether any selector allows a database.
func (r *Rights) AllowsDatabase(db int) bool {
	return slices.ContainsFunc(r.selectors, func(s *Selector) bool { return s.databases.has(db) })
}

// SoleDatabase returns the only database that the selectors allow, if there is exactly one.
func (r *Rights) SoleDatabase() (db int, ok bool) {
	for _, s := range r.selectors {
		if !s.databases.restricted {
			return 0, false
		}
		for _, allowed := range s.databases.list {
			if ok && allowed != db {
				return 0, false
			}
			db, ok = allowed, true
		}
	}
	return db, ok
}
