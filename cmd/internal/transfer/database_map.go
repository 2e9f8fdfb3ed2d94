package transfer

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value/rdb"
)

// DatabaseMap selects databases of a source, and gives each its number on the target. No two have the same target. A nil map
// selects all databases, and keeps their numbers.
type DatabaseMap map[int]int

// ParseDatabaseMap parses a list such as 0:2,1:3,5. A single number keeps its database's number. An empty text yields nil.
func ParseDatabaseMap(text string) (DatabaseMap, error) {
	if text == "" {
		return nil, nil
	}
	m := DatabaseMap{}
	for pair := range strings.SplitSeq(text, ",") {
		source, target, renumbered := strings.Cut(strings.TrimSpace(pair), ":")
		if !renumbered {
			target = source
		}
		from, fromErr := strconv.ParseUint(source, 10, 31)
		to, toErr := strconv.ParseUint(target, 10, 31)
		_, isRepeated := m[int(from)]
		switch {
		case fromErr != nil || toErr != nil:
			return nil, fmt.Errorf("invalid databases %.50q: expected numbers or pairs SOURCE:TARGET, such as 2 or 0:2,1:3", text)
		case to >= keyspace.Databases:
			return nil, fmt.Errorf("database %d is out of range: the highest is %d", to, keyspace.Databases-1)
		case isRepeated:
			return nil, fmt.Errorf("database %d is selected twice", from)
		case m.targets().Has(int(to)):
			return nil, fmt.Errorf("two databases cannot be merged into database %d", to)
		}
		m[int(from)] = int(to)
	}
	return m, nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (m *DatabaseMap) UnmarshalText(text []byte) (err error) {
	if len(text) == 0 {
		return errors.New("expected databases, such as 2 or 0:2,1:3")
	}
	*m, err = ParseDatabaseMap(string(text))
	return err
}

// String returns a text for ParseDatabaseMap. Equal maps have equal texts.
func (m DatabaseMap) String() string {
	var pairs []string
	for _, from := range slices.Sorted(maps.Keys(m)) {
		pair := strconv.Itoa(from)
		if m[from] != from {
			pair += ":" + strconv.Itoa(m[from])
		}
		pairs = append(pairs, pair)
	}
	return strings.Join(pairs, ",")
}

// target returns the number that a database of the source has on the target, and whether it is selected.
func (m DatabaseMap) target(source int) (db int, selected bool) {
	if m == nil {
		return source, true
	}
	db, selected = m[source]
	return db, selected
}

// source is the inverse of target.
func (m DatabaseMap) source(target int) (db int, selected bool) {
	for from, to := range m {
		if to == target {
			return from, true
		}
	}
	return target, m == nil
}

// targets returns the databases that the map names on the target. It is empty for a nil map.
func (m DatabaseMap) targets() keyspace.DatabaseSet {
	return keyspace.DatabasesOf(slices.Collect(maps.Values(m))...)
}

// keepsIndexes reports whether the only database that can have search indexes stays that one.
func (m DatabaseMap) keepsIndexes() bool {
	db, selected := m.target(keyspace.IndexedDB)
	return selected && db == keyspace.IndexedDB
}

// item returns an item of a file as it is on the target, or nil if its database is not selected. The result may be buffer. The
// reader's own item must stay unchanged, because its database carries over to the next one.
func (m DatabaseMap) item(it, buffer *rdb.Item) *rdb.Item {
	if m == nil || it.Key == nil {
		return it
	}
	db, selected := m[it.DB]
	if !selected {
		return nil
	}
	*buffer = *it
	buffer.DB = db
	return buffer
}

// feeds returns the feeds of the selected databases as they are on the target.
func (m DatabaseMap) feeds(all []rdb.Feed) (selected []rdb.Feed) {
	for _, f := range all {
		if db, ok := m.target(f.DB); ok {
			f.DB = db
			selected = append(selected, f)
		}
	}
	return selected
}
