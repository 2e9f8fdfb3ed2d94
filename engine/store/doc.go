// Package store is the on-disk state of a shard. It holds the whole shard as of one log index A, in a Pebble instance and its
// value files. DESIGN.md gives the reasons for the design.
//
// Invariants:
//
//   - The store's contents change only through a Checkpoint or a Replacement. A checkpoint is one atomic ingestion of sorted
//     tables, which include A itself (the meta record). A replacement also excises all previous data, in the same version edit;
//     a patch is a replacement of some records (patch.go). The write-ahead log is disabled, and the memtable stays empty.
//   - Large values are in immutable value files (value_format.go), and the tables have pointers to them. The meta record lists
//     these files. They are synced before the ingestion that lists them, and removed only after one that does not, when no
//     reader needs them (value_files.go). Callers never see a pointer.
//   - Garbage collection (collector.go) moves values by ingestions of its own, which change no key's value and keep A.
//   - After a crash at any point, the store is in the state of a completed checkpoint or replacement: the last one whose Commit
//     returned nil, or a later one.
//   - Corruption is reported with the file's name, or repaired from a second copy (manifest.go, copies.go). It is never skipped,
//     and never mistaken for an older or an empty store.
//
// A transfer (transfer.go) copies the files of a store into a new directory, and changes neither store.
//
// Stored keys have the following layout. Integers are big-endian, so that the byte order equals the order of positions.
//
//	0x10 namespace(4) slot(2) 0x00 hash(6) key                  a key's record; package front defines the value
//	0x10 namespace(4) slot(2) hash(8)                           a node of a large collection; the namespace has the Nodes bit
//	0x20 deadline(8, sign flipped) namespace(4) slot(2) hash(6) the deadline index; no value
//	0x30                                                        the meta record
//
// The prefix 0x11 marks the compact form of a key in streams (compact.go). No stored key begins with it.
//
// The meta record sorts last because its content is known last. A small checkpoint is therefore one table, with one sync.
//
// A checkpoint's tables must not overlap, range deletions included. A dropped range is therefore split at table boundaries, and
// each piece is written to the table that spans it (drops.go, tables.go). All records of an ingested table get the same sequence
// number, and a range deletion hides only strictly older records, so a Set survives a drop that covers it.
//
// The package guards against two behaviors of Pebble. First, Pebble reads a MANIFEST up to its first bad record, so a truncated
// MANIFEST looks like an older store, and Pebble removes the tables that it does not list. A marker file therefore records the
// index that the store must have reached, and no file is removed until Open has checked the marker (files.go, Store.loadMeta).
// Second, Pebble reports unrecoverable errors to Logger.Fatalf, which must not return (errors.go).
//
// Tuning choices:
//
//   - Blocks are compressed with MinLZ. It shrinks tables at little CPU cost; Zstd saves more space, but slows down reads and
//     checkpoints.
//   - Blocks have 4 KiB. Larger blocks speed up checkpoints slightly, but make a cache miss several times as expensive.
//   - Lookups in Pebble use SeekPrefixGE, with the filters of the last level. Each lookup opens its own iterator, because a
//     long-lived one would keep obsolete tables on disk.
//   - Views are plain snapshots, because eventually-file-only snapshots pin whole tables.
//   - One compaction runs at a time, and more only when a backlog builds up. Compactions yield the CPU between blocks.
//
// The background goroutines are Pebble's and the garbage collector's. Close waits for them.
package store
