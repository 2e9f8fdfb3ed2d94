package invalidate

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/internal/lock"
)

// queryTimeout limits each connection attempt and each query.
const queryTimeout = 15 * time.Second

// SQLSTATE codes, and classes of them.
const (
	classDataException   = "22"
	codeInvalidParameter = "22023"
	codeNoPrivilege      = "42501"
	codeUndefinedObject  = "42704"
	codeDuplicateObject  = "42710"
	classLimitExceeded   = "54"
	codeObjectInUse      = "55006"
	codeFixedParameter   = "55P02"
	codeLockNotAvailable = "55P03"
)

// hasCode reports whether err is an error of PostgreSQL with the given SQLSTATE, or in the given class.
func hasCode(err error, code string) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && strings.HasPrefix(e.Code, code)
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

// database is the follower's connection for queries. These read only catalogs, settings and the sizes of tables, so
// they need no privileges. Queries are safe for concurrent use.
type database struct {
	mu   lock.Leaf // held during a query
	conn *pgx.Conn
}

// openDatabase connects for queries. It modifies config.
func openDatabase(ctx context.Context, config *pgx.ConnConfig) (*database, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	config.RuntimeParams["client_encoding"] = "UTF8"
	config.RuntimeParams["default_transaction_isolation"] = "read committed" // a serializable snapshot may be deferred
	config.RuntimeParams["jit"] = "off"
	conn, err := pgx.ConnectConfig(ctx, config)
	return &database{conn: conn}, err
}

// watch returns once ctx has ended or the connection has failed, as it does when PostgreSQL begins to shut down.
func (d *database) watch(ctx context.Context) error {
	for {
		if err := backoff.Sleep(ctx, checkInterval); err != nil {
			return err
		}
		if err := d.queryRow(ctx, `SELECT 1`, nil, new(int)); err != nil {
			return err
		}
	}
}

// queryRow runs a query that returns one row, and scans the row into dest.
func (d *database) queryRow(ctx context.Context, sql string, args []any, dest ...any) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	if err := d.conn.QueryRow(ctx, sql, args...).Scan(dest...); err != nil {
		return fmt.Errorf("query PostgreSQL: %w", err)
	}
	return nil
}

// queryRows runs a query, and returns each row as a T, whose fields are in the order of the columns.
func queryRows[T any](ctx context.Context, d *database, sql string, args ...any) ([]T, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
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
