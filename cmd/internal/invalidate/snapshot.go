package invalidate

import (
	"context"
	"fmt"
	"slices"
)

// snapshot is the result of pg_current_snapshot, reduced to the 32-bit transaction IDs that pgoutput sends.
type snapshot struct {
	xmin, xmax uint32
	running    []uint32
}

// precedes reports whether the transaction ID a is older than b. IDs wrap around.
func precedes(a, b uint32) bool { return int32(a-b) < 0 }

// sees reports whether queries see a committed transaction. One that waits for a synchronous standby is either listed
// as running, or not below xmax.
func (s *snapshot) sees(xid uint32) bool {
	return precedes(xid, s.xmax) && !slices.Contains(s.running, xid)
}

// readSnapshot returns the server's current snapshot.
func (d *database) readSnapshot(ctx context.Context) (snapshot, error) {
	var xmin, xmax int64
	var running []int64
	err := d.queryRow(ctx, `
		SELECT pg_snapshot_xmin(s)::text::int8, pg_snapshot_xmax(s)::text::int8, ARRAY(SELECT pg_snapshot_xip(s)::text::int8)
		FROM pg_current_snapshot() AS s`, nil, &xmin, &xmax, &running)
	s := snapshot{xmin: uint32(xmin), xmax: uint32(xmax)}
	for _, xid := range running {
		s.running = append(s.running, uint32(xid))
	}
	return s, err
}

// newTransactionID returns an ID that is newer than those of all running transactions. A snapshot cannot provide one,
// because its xmax follows the last completed transaction. The transaction writes nothing, so its commit waits for no
// standby.
func (d *database) newTransactionID(ctx context.Context) (uint32, error) {
	var xid int64
	if err := d.queryRow(ctx, `SELECT pg_current_xact_id()::text::int8`, nil, &xid); err != nil {
		return 0, fmt.Errorf("find the running transactions: %w", err)
	}
	return uint32(xid), nil
}
