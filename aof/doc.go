// Package aof implements a node's write-ahead log: a single append-only sequence of records, stored in segment files,
// that holds the Raft entries of all the node's shards. Each shard accesses its entries through a ShardLog, which is
// a monotonic raft.LogStore.
//
// # Invariants
//
//   - L1 An acknowledged entry has reached stable storage (policy Always) or the operating system (EverySec, No).
//     Under every policy, the write system call completes before StoreLogs or WriteLogs returns.
//   - L2 An append's records are one write under one lock; syncs are shared. A goroutine that needs a sync and finds none
//     in flight syncs all writes so far, and the other goroutines wait for it.
//   - L3 A segment is fully synced before the first record is written to its successor, so only the last segment can
//     have a torn tail.
//   - L4 A segment's records are valid only under the incarnation in its header, a random number that is generated
//     each time the file becomes a segment. The incarnation and the record's offset seed each header checksum, so
//     stale records in a recycled file, and copies of a record inside a value, fail verification.
//   - L5 Segments are dropped only from the front, and only after a record with the log's new start has been synced.
//     From the start onward, segment numbers are contiguous; a missing segment is damage.
//   - L6 A failed write or sync fails the log permanently. It is not retried, because the operating system may have
//     dropped the pages that it could not write. The only exception is a full disk. If Options.NoRoom frees space, a
//     write is retried, and a sync is retried after rewriting all records since the last sync. Otherwise the partial
//     write is erased and rejected, while a failed sync still fails the log.
//
// # Torn tails
//
// Every record carries a sync watermark: the offset up to which its segment was synced when the record was written.
// An invalid record is damaged if a later valid header in the segment has a watermark beyond its offset, or if only one
// of its bits is wrong, in a sector that does not look unwritten. Otherwise it and the remainder were never synced or
// reported as synced, and are discarded. When the log becomes idle, and when it is closed, it writes an empty record
// whose watermark covers the preceding records.
//
// Every Open starts a new segment, whose first record stores the end offset of the previous segment, so a discarded
// tail never reappears. Before that, it rewrites the records that no watermark covers (rewrite.go): after a failed sync
// they may be readable without being on the disk.
//
// # Damage
//
// Damage costs only the entries whose records it hits (replay.go). They stay in the shard's log as damaged entries, with
// their indexes and terms, until the caller repairs or removes them (damage.go). Terms are stored twice for that purpose:
// in the entry's header, and in a summary that is written every second and at Close (summary.go). Open fails only if it
// cannot tell which entries the log had.
//
// # Files
//
// The directory contains NNNNNNNNNN.log (segments, numbered consecutively in log order) and spare-NNNNNNNNNN (files
// kept for reuse as segments, whose contents are meaningless). After a failure it may also have an empty file
// expected-end-SEGMENT-OFFSET (loss.go). A file is first preallocated (with zeros, with Options.Allocate, or by its
// previous use), then gets its header, and is synced. Only then is it renamed to a segment name, so an
// invalid segment header is always damage.
//
// # Segment
//
//	offset      size
//	0           8      magic "LARDRAOF"
//	8           4      format version (1)
//	12          4      segment number
//	16          8      incarnation
//	24          8      file size when this header was written; a shorter file is damaged
//	32          4      CRC-32C of bytes 0 to 31
//	4096               records
//
// # Record
//
// Records begin at multiples of 8 bytes. Numbers are little endian.
//
//	offset      size
//	0           4      CRC-32C of bytes 4 to 47, seeded with incarnation and offset in the file
//	4           4      CRC-32C of the payload with its padding
//	8           4      length of the payload
//	12          4      watermark: offset up to which the segment was synced, in units of 8 bytes
//	16          8      shard
//	24          8      index
//	32          8      term
//	40          4      length of the entry's extensions
//	44          1      kind
//	45          1      Raft entry type
//	46          1      flags: 1 the data is compressed (s2), 2 the payload begins with a timestamp
//	47          1      zero
//	48                 payload: timestamp (8 bytes, Unix nanoseconds), extensions, data; zeros up to a multiple of 8
//
// The header has its own checksum so that the search for watermarks after a torn record takes time linear in the
// segment size, even if values contain data that resembles records.
//
// The record kinds are:
//
//	entry               a Raft entry
//	carried entry       a copy of an old entry, which replaces a damaged original or lets its segment be retired
//	placeholder         empties the shard's log, which continues after this index and term
//	truncate, cut       removes a suffix, or a prefix, of the shard's log
//	begin               the first record of a segment; it identifies the boot and the mount
//	start               the log's new first segment
//	state               a change of the sync policy or of the MayHaveForgotten flag
//	watermark           carries the sync watermark, and may have a summary
//	closed              marks a clean shutdown
//
// # Goroutines
//
// The keeper (keeper.go) preallocates the next segment and retires segments without live entries. On request it also
// replaces large files with small ones (shrink.go). The ticker (ticker.go) syncs once a second under EverySec, syncs
// early when much data is unsynced, and writes summaries and watermarks. Open starts both, and Close waits for them. Appends
// and their syncs run on the callers' goroutines.
package aof
