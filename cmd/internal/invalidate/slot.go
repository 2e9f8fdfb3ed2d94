package invalidate

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
)

const (
	// senderTimeout is the wal_sender_timeout of the replication connection. After that time, PostgreSQL takes the slot
	// from a frozen follower.
	senderTimeout = "10s"
	// createSlotTimeout limits one attempt to create the slot, which waits for all running transactions.
	createSlotTimeout = 10 * time.Minute
)

// errSlotInUse ends a session that finds the slot held by another follower.
var errSlotInUse = errors.New("another follower holds the slot")

// slotState is a row of pg_replication_slots.
type slotState struct {
	Usable    bool // a pgoutput slot of this database
	Lost      bool // PostgreSQL has removed WAL or catalog rows that the slot needs
	ActivePID uint32
	Confirmed pglogrepl.LSN
	Restart   pglogrepl.LSN // the oldest WAL that the slot retains
}

// readSlot returns the state of a slot, or nil if it does not exist.
func (d *database) readSlot(ctx context.Context, name string) (*slotState, error) {
	list, err := queryRows[slotState](ctx, d, `
		SELECT coalesce(plugin = 'pgoutput' AND database = current_database(), false), coalesce(wal_status = 'lost', false),
		       coalesce(active_pid, 0), coalesce(confirmed_flush_lsn, '0/0')::text, coalesce(restart_lsn, '0/0')::text
		FROM pg_replication_slots WHERE slot_name = $1`, name)
	if len(list) == 0 {
		return nil, err
	}
	return &list[0], nil
}

// openReplication opens a replication connection with the settings of the session's other connection.
func (s *session) openReplication(ctx context.Context) (*pgconn.PgConn, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	config := &s.connConfig().Config
	config.RuntimeParams["replication"] = "database"
	config.RuntimeParams["wal_sender_timeout"] = senderTimeout
	config.RuntimeParams["client_encoding"] = "SQL_ASCII" // no conversion; see encoding.go
	conn, err := pgconn.ConnectConfig(ctx, config)
	if hasCode(err, codeNoPrivilege) {
		return nil, &SetupError{fmt.Sprintf("user %s may not use replication", quoteName(config.User)), fmt.Sprintf("ALTER ROLE %s REPLICATION;", quoteName(config.User))}
	}
	return conn, err
}

// ensureSlot creates the slot if it is missing, and replaces it if it is lost.
func (s *session) ensureSlot(ctx context.Context, conn *pgconn.PgConn) error {
	state, err := s.db.readSlot(ctx, s.Slot)
	switch {
	case err != nil:
		return err
	case state == nil:
	case !state.Usable:
		return &SetupError{Problem: fmt.Sprintf("slot %s belongs to another database or plugin; choose another name with --slot", s.Slot)}
	case state.ActivePID != 0:
		return errSlotInUse
	case !state.Lost && !s.slotUnreadable:
		return nil
	default:
		s.Log.Warn("replacing the replication slot, whose changes can no longer be read", "slot", s.Slot)
		dropCtx, cancel := context.WithTimeout(ctx, queryTimeout)
		defer cancel()
		if err := pglogrepl.DropReplicationSlot(dropCtx, conn, quoteName(s.Slot), pglogrepl.DropReplicationSlotOptions{}); err != nil {
			return slotError("drop", err)
		}
	}
	s.slotUnreadable = false
	s.Log.Info("creating the replication slot; PostgreSQL first waits for its running transactions", "slot", s.Slot)
	s.status.set(stateStarting, "creating the replication slot")
	ctx, cancel := context.WithTimeout(ctx, createSlotTimeout)
	defer cancel()
	_, err = pglogrepl.CreateReplicationSlot(ctx, conn, quoteName(s.Slot), "pgoutput",
		pglogrepl.CreateReplicationSlotOptions{Mode: pglogrepl.LogicalReplication, SnapshotAction: "NOEXPORT_SNAPSHOT"})
	return slotError("create", err)
}

// acquireSlot starts streaming, and returns the position of the stream's first change. That is read only afterwards,
// when no other follower can advance it.
func (s *session) acquireSlot(ctx context.Context, conn *pgconn.PgConn) (start pglogrepl.LSN, err error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	err = pglogrepl.StartReplication(ctx, conn, quoteName(s.Slot), 0, pglogrepl.StartReplicationOptions{
		Mode:       pglogrepl.LogicalReplication,
		PluginArgs: []string{"proto_version '1'", "publication_names " + quoteLiteral(quoteName(s.names[s.Publication]))},
	})
	if err != nil {
		return 0, slotError("read", err)
	}
	state, err := s.db.readSlot(ctx, s.Slot)
	if err != nil {
		return 0, err
	}
	if state == nil || state.ActivePID != conn.PID() {
		return 0, errors.New("the follower's two connections have reached different servers: connect directly to one PostgreSQL server, without a pooler or load balancer")
	}
	return state.Confirmed, nil
}

// slotError adds the failed action to an error, and recognizes that another follower was faster.
func slotError(action string, err error) error {
	switch {
	case err == nil:
		return nil
	case hasCode(err, codeObjectInUse), hasCode(err, codeDuplicateObject):
		return errSlotInUse
	}
	return fmt.Errorf("%s the replication slot: %w", action, err)
}
