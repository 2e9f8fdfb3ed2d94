package invalidate

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

const (
	// queryTimeout limits each connection attempt and each query.
	queryTimeout = 15 * time.Second
	// defaultApplicationName is the follower's name in pg_stat_replication.
	defaultApplicationName = "larder_invalidate"
)

// SQLSTATE codes.
const (
	codeInvalidParameter = "22023"
	codeNoPrivilege      = "42501"
	codeUndefinedObject  = "42704"
	codeDuplicateObject  = "42710"
	codeObjectInUse      = "55006"
)

// hasCode reports whether err is an error of PostgreSQL with the given SQLSTATE.
func hasCode(err error, code string) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && e.Code == code
}

// SetupError reports a wrong option or a wrong setting of PostgreSQL. Retrying does not help.
type SetupError struct {
	Problem string
	Fix     string // SQL statements, one per line; may be empty
}

func (e *SetupError) Error() string {
	if e.Fix == "" {
		return e.Problem
	}
	return e.Problem + ". To fix this, run in PostgreSQL:\n\n    " + strings.ReplaceAll(e.Fix, "\n", "\n    ")
}

// quoteName returns a quoted SQL identifier.
func quoteName(name string) string { return pgx.Identifier{name}.Sanitize() }

// quoteLiteral returns an SQL string literal, for standard_conforming_strings and for replication commands.
func quoteLiteral(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }

// parseSource parses a connection string, and completes it from the environment variables of libpq. Its errors do not
// quote the string, because the password of a malformed one cannot be told from the rest.
func parseSource(source string) (*pgx.ConnConfig, error) {
	malformed := &SetupError{Problem: "the PostgreSQL connection string is malformed: expected postgres://USER@HOST:PORT/DATABASE, with special characters percent-encoded and the password in PGPASSWORD"}
	if _, rest, isURL := strings.Cut(source, "://"); isURL {
		// An unescaped /, ? or # in a password would move its remainder into parts that are logged.
		if end := strings.IndexAny(rest, "/?#"); end >= 0 && strings.Contains(rest[end:], "@") {
			return nil, malformed
		}
	}
	config, err := pgx.ParseConfig(source)
	if err != nil {
		_, reason, _ := strings.Cut(err.Error(), "`: ")
		if strings.HasPrefix(reason, "failed to configure TLS") || strings.HasPrefix(reason, "failed to read service") {
			return nil, &SetupError{Problem: "PostgreSQL connection string: " + reason}
		}
		return nil, malformed
	}
	delete(config.RuntimeParams, "replication")
	if config.RuntimeParams["application_name"] == "" {
		config.RuntimeParams["application_name"] = defaultApplicationName
	}
	return config, nil
}

// database is the follower's connection for queries. These read only catalogs and settings, so they need no privileges
// and wait for no lock on a table.
type database struct{ conn *pgx.Conn }

// openDatabase connects for queries.
func openDatabase(ctx context.Context, config *pgx.ConnConfig) (database, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	config = config.Copy()
	config.RuntimeParams["client_encoding"] = "UTF8"
	config.RuntimeParams["default_transaction_isolation"] = "read committed" // a serializable snapshot may be deferred
	config.RuntimeParams["jit"] = "off"
	conn, err := pgx.ConnectConfig(ctx, config)
	return database{conn}, err
}

// queryRow runs a query that returns one row, and scans the row into dest.
func (d database) queryRow(ctx context.Context, sql string, args []any, dest ...any) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	if err := d.conn.QueryRow(ctx, sql, args...).Scan(dest...); err != nil {
		return fmt.Errorf("query PostgreSQL: %w", err)
	}
	return nil
}

// queryRows runs a query, and returns each row as a T, whose fields are in the order of the columns.
func queryRows[T any](ctx context.Context, d database, sql string, args ...any) ([]T, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	rows, _ := d.conn.Query(ctx, sql, args...) // CollectRows returns the error
	list, err := pgx.CollectRows(rows, pgx.RowToStructByPos[T])
	if err != nil {
		return nil, fmt.Errorf("query PostgreSQL: %w", err)
	}
	return list, nil
}

// closeConn closes a connection, waiting at most a second for the server.
func closeConn(conn *pgconn.PgConn) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = conn.Close(ctx) // the socket is closed in any case
}
