// Package invalidate implements larder invalidate. It follows a logical replication slot of PostgreSQL, and deletes the
// keys of changed rows in Larder. DESIGN.md gives the reasons for its decisions.
//
// A session has three goroutines. The receiver (stream.go) decodes pgoutput into bounded batches of keys, and keeps the
// replication connection alive. The applier (session.go) alternates between batches, steps of purges (purge.go) and
// checks of the catalog. The third notices that PostgreSQL shuts down while the applier waits for Larder. An error ends
// the session, and the next one starts again at the slot's confirmed position. Deletions are idempotent, so that
// repetition is harmless.
//
// Invariants:
//
//   - A key is deleted only once the transaction that changed its row is visible. PostgreSQL sends a commit earlier than
//     that, and a loader could otherwise take a lease after the deletion and still read the old row.
//   - A position is stored in Larder only after all deletions and purges before it were acknowledged, over connections
//     that have not failed since the previous position was stored. It is confirmed to PostgreSQL only after it was stored.
//   - A change is decoded with a catalog that is at least as new as the last schema change of its table.
//   - A session that cannot show that a rule has missed no change purges that rule's prefix; see purgeCause.
//   - Once the rules have been accepted, no problem with one of them stops the others; see degraded.go.
//
// The position is a JSON object in the key larder:invalidate:SLOT; see position.
package invalidate
