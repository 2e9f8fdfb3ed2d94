package transfer

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/internal/psync"
)

// The pause of a switchover stops all writers of a server for good. Finish refuses before it pauses one whose writers have not
// all been moved, or whose pause would not last.

// checkPauseScope fails if the pause would stop the writes to more than the source's imported databases.
func checkPauseScope(all []pausedMaster, stage *psync.Stage) error {
	if fromCluster(stage) { // its masters have only database 0, and are all imported
		return nil
	}
	s := all[0]
	if s.replica != nil {
		return fmt.Errorf("%w: the source is a replica, so only a pause of its master %s would stop the writes: "+
			"pass --pause-source to pause that for good, or --no-pause-source for a rehearsal", ErrRefused, s.RemoteAddr())
	}
	selected, err := ParseDatabaseMap(stage.Databases)
	if err != nil || selected == nil {
		return err
	}
	s.deadline = time.Now().Add(catchUpTimeout)
	r, err := s.callStrings("INFO", "keyspace")
	if err != nil {
		return fmt.Errorf("the source: %w; %s", err, pauseAdvice)
	}
	others, err := databasesWithClients(s.conn)
	if _, isRefused := errors.AsType[ServerError](err); isRefused {
		return refuseUnchecked("other databases are in use", err)
	}
	if err != nil {
		return fmt.Errorf("the source: %w; %s", err, pauseAdvice)
	}
	for db, counts := range parseKeyspaceInfo(string(r.text)) {
		others[db] = others[db] || counts.keys > 0
	}
	maps.DeleteFunc(others, func(db int, isUsed bool) bool {
		_, isSelected := selected[db]
		return isSelected || !isUsed
	})
	if len(others) == 0 {
		return nil
	}
	return fmt.Errorf("%w: the pause would also stop the source's databases %v, which have keys or clients and are not imported: "+
		"stop the writers of the imported ones yourself and pass --no-pause-source, or pass --pause-source to pause all for good",
		ErrRefused, slices.Sorted(maps.Keys(others)))
}

// refuseUnchecked returns the refusal for a source that has rejected CLIENT LIST with err, so that a risk cannot be ruled out.
func refuseUnchecked(risk string, err error) error {
	return fmt.Errorf("%w: the source does not show whether %s (%v): "+
		"allow the import's user +client|list, or rule that out yourself and pass --pause-source", ErrRefused, risk, err)
}

// clientDatabase captures the flags and the database in a line of CLIENT LIST.
var clientDatabase = regexp.MustCompile(` flags=(\S*) .*?\bdb=(\d+) `)

// databasesWithClients returns the databases that a client has selected or is blocked in. They are in use even without keys, as a
// drained queue is. Every tool connects to database 0, so only a blocked client counts there.
func databasesWithClients(c *conn) (map[int]bool, error) {
	r, err := c.callStrings("CLIENT", "LIST")
	if err != nil {
		return nil, fmt.Errorf("CLIENT LIST: %w", err)
	}
	used := map[int]bool{}
	for _, match := range clientDatabase.FindAllStringSubmatch(string(r.text), -1) {
		if db := atoiOrZero(match[2]); db != 0 || strings.Contains(match[1], "b") {
			used[db] = true
		}
	}
	return used, nil
}

// sentinelClient matches the line of CLIENT LIST for the connection on which a Sentinel sends its commands, and captures the host.
var sentinelClient = regexp.MustCompile(` addr=(\S+):\d+ .*name=sentinel-[0-9a-f]{8}-cmd `)

// checkNoSentinels fails if a CLIENT LIST shows a Sentinel. It would take the paused master for dead, and promote a replica.
func checkNoSentinels(clients string) error {
	var hosts []string
	for _, match := range sentinelClient.FindAllStringSubmatch(clients, -1) {
		hosts = append(hosts, match[1])
	}
	if hosts == nil {
		return nil
	}
	return fmt.Errorf("%w: Sentinel would answer the pause with a failover, after which the source accepts writes again: "+
		"run SENTINEL REMOVE with the master's name on each Sentinel (at %s), and try again", ErrRefused, strings.Join(hosts, ", "))
}
