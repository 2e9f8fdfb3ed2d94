package invalidate

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pglogrepl"
)

// Versions of PostgreSQL, as in server_version_num.
const (
	minVersion        = 13_0000
	minReplicaVersion = 16_0000
	// schemaPublicationVersion added FOR TABLES IN SCHEMA, row filters and column lists.
	schemaPublicationVersion = 15_0000
	// generatedColumnsVersion added publish_generated_columns, and requires it for generated columns in a replica identity.
	generatedColumnsVersion = 18_0000
)

// settings describes a PostgreSQL server.
type settings struct {
	version      int
	replica      bool
	walLevel     string
	feedback     bool   // hot_standby_feedback
	standbyNames string // synchronous_standby_names
	application  string // the follower's application_name
	walEnd       pglogrepl.LSN
}

// readSettings returns the server's current settings, or a SetupError if they do not allow following it.
func (d *database) readSettings(ctx context.Context) (s settings, err error) {
	err = d.queryRow(ctx, `
		SELECT current_setting('server_version_num')::int, pg_is_in_recovery(), current_setting('wal_level'),
		       current_setting('hot_standby_feedback')::bool, current_setting('synchronous_standby_names'), current_setting('application_name'),
		       (CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END)::text`, nil,
		&s.version, &s.replica, &s.walLevel, &s.feedback, &s.standbyNames, &s.application, &s.walEnd)
	if err != nil {
		return s, err
	}
	return s, s.check()
}

// check returns a SetupError for the first wrong setting.
func (s *settings) check() error {
	const reload = "\nSELECT pg_reload_conf();"
	switch {
	case s.version < minVersion:
		return &SetupError{Problem: "PostgreSQL 13 or later is required"}
	case s.replica && s.version < minReplicaVersion:
		return &SetupError{Problem: "this server is a replica, and following one needs PostgreSQL 16 or later; connect to the primary"}
	case s.walLevel != "logical":
		return &SetupError{fmt.Sprintf("wal_level is %s, but must be logical", s.walLevel), "ALTER SYSTEM SET wal_level = logical; -- then restart PostgreSQL"}
	case s.replica && !s.feedback:
		return &SetupError{"hot_standby_feedback is off on this replica, so a vacuum on the primary would invalidate the slot",
			"ALTER SYSTEM SET hot_standby_feedback = on;" + reload}
	case !s.replica && matchesStandbyList(s.standbyNames, s.application):
		// There is no SQL for this, because a wrong name would make all commits wait.
		return &SetupError{Problem: fmt.Sprintf("synchronous_standby_names is %q, which matches this follower (%s), so commits and the follower would wait for each other; "+
			"with ALTER SYSTEM SET synchronous_standby_names, list only the application_name of each real standby, as in pg_stat_replication", s.standbyNames, s.application)}
	}
	return nil
}

// standbyName matches a word or a quoted name in synchronous_standby_names.
var standbyName = regexp.MustCompile(`"(?:[^"]|"")*"|[^\s,()"]+`)

// matchesStandbyList reports whether a value of synchronous_standby_names lists the application, by name or as *.
func matchesStandbyList(list, application string) bool {
	return slices.ContainsFunc(standbyName.FindAllString(list, -1), func(name string) bool {
		if name[0] == '"' {
			name = strings.ReplaceAll(name[1:len(name)-1], `""`, `"`)
		}
		return name == "*" || strings.EqualFold(name, application)
	})
}
