package transfer

import (
	"errors"
	"fmt"
	"maps"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
)

// keyCounts holds the number of keys in a database, and the number of those with a TTL.
type keyCounts struct{ keys, expires int64 }

// unknownCounts stands for a database that was found by probing. It equals no real counts.
var unknownCounts = keyCounts{keys: 0, expires: -1}

// databases returns the source's non-empty databases with their key counts.
//
// INFO keyspace is believed only if it lists a database in the form of Redis. Pika has another form, and Kvrocks
// reports the counts of its last DBSIZE SCAN.
func (o *origin) databases() (map[int]keyCounts, error) {
	r, err := o.call(0, "INFO", "keyspace")
	if err != nil {
		return nil, fmt.Errorf("INFO keyspace: %w", err)
	}
	info := string(r.text)
	dbs := parseKeyspaceInfo(info)
	if len(dbs) == 0 || infoField(info, "last_dbsize_scan_timestamp") != "" {
		return o.probeDatabases()
	}
	return dbs, nil
}

// selectedDatabases is origin.databases without those that the import omits.
func (s *scanner) selectedDatabases() (map[int]keyCounts, error) {
	dbs, err := s.from.databases()
	maps.DeleteFunc(dbs, func(db int, _ keyCounts) bool { return !s.selects(db) })
	return dbs, err
}

func (s *scanner) selects(source int) bool {
	_, selected := s.Databases.target(source)
	return selected
}

// targetDB returns the number that a selected database has on the target.
func (s *scanner) targetDB(source int) int {
	db, _ := s.Databases.target(source)
	return db
}

// claimDatabase adds a selected database of the source to the import, if it is new.
func (s *scanner) claimDatabase(source int) error {
	databases, err := databaseSetOf(s.targetDB(source))
	if err != nil {
		return err
	}
	return s.claims.extend(databases)
}

// parseKeyspaceInfo parses the lines of INFO keyspace, such as db0:keys=5,expires=0,avg_ttl=0.
func parseKeyspaceInfo(info string) map[int]keyCounts {
	dbs := map[int]keyCounts{}
	for line := range strings.SplitSeq(info, "\r\n") {
		var db int
		var of keyCounts
		if n, _ := fmt.Sscanf(line, "db%d:keys=%d,expires=%d", &db, &of.keys, &of.expires); n == 3 && db >= 0 {
			dbs[db] = of
		}
	}
	return dbs
}

const (
	// maxProbedDatabases exceeds the target's limit, so that keys which do not fit fail the import.
	maxProbedDatabases = 8 * keyspace.Databases
	// absentDatabase is a number that only a server which ignores SELECT accepts.
	absentDatabase = 1 << 30
)

// probeDatabases finds the non-empty databases with SELECT and SCAN.
func (o *origin) probeDatabases() (map[int]keyCounts, error) {
	ignoresSelect, err := o.hasDatabase(absentDatabase)
	if err != nil {
		return nil, err
	}
	limit := maxProbedDatabases
	if ignoresSelect {
		limit = 1
	}
	dbs := map[int]keyCounts{}
	for db := range limit {
		if exists, err := o.hasDatabase(db); err != nil || !exists {
			return dbs, err
		}
		r, err := o.call(db, "SCAN", "0", "COUNT", "1")
		if err != nil {
			return nil, fmt.Errorf("SCAN: %w", err)
		}
		next, keys, err := parseScanReply(r)
		if err != nil {
			return nil, err
		}
		if len(keys) > 0 || string(next) != "0" {
			dbs[db] = unknownCounts
		}
	}
	return dbs, nil
}

// hasDatabase reports whether the source lets this user select a database.
func (o *origin) hasDatabase(db int) (bool, error) {
	err := o.conn.selectDB(db)
	if refused, ok := errors.AsType[ServerError](err); ok && !isRetryable(refused) {
		return false, nil
	}
	return err == nil, err
}
