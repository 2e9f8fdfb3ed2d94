// Package invalidate implements larder invalidate. It follows a logical replication slot of PostgreSQL, and deletes the
// keys of changed rows in Larder.
//
// A session has two goroutines. The receiver (stream.go) decodes pgoutput into bounded batches of keys, and keeps the
// replication connection alive. The applier (session.go) takes one batch at a time. Any error ends the session, and the
// next one starts again at the slot's confirmed position. Deletions are idempotent, so that repetition is harmless.
//
// Invariants:
//
//   - A key is deleted only once the transaction that changed its row is visible. PostgreSQL sends a commit earlier than
//     that, and a loader could otherwise take a lease after the deletion and still read the old row.
//   - A position is stored in Larder only after all deletions before it were acknowledged, over connections that have not
//     failed since the previous position was stored. It is confirmed to PostgreSQL only after it was stored.
//   - A session that cannot show that the cache has missed no change purges all prefixes; see purgeCause.
//
// The position is a JSON object in the key larder:invalidate:SLOT; see position.
package invalidate
