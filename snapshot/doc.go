// Package snapshot implements the portable form of a shard: the contents of a completed checkpoint as one stream. It is
// sent to followers that need entries which the log no longer has.
//
// A stream is not used until all of it has been verified. Reader returns a record only after verifying its frame's
// checksum, and io.EOF only after verifying the counts and the digest. The receiver stages the records until io.EOF. For
// any input, Reader ends with an error or io.EOF, and holds one frame and one record at a time.
//
// Layout; integers are little-endian unless they are uvarints:
//
//	magic     8 bytes   "LARDSNAP"
//	version   1 byte    1, or 2: keys are compact; 3 and 4: the same, with stamps
//	frames:
//	  kind    1 byte    1 header, 2 records, 3 trailer; bit 7: the payload continues in the next frame
//	  raw     4 bytes   uncompressed payload length, at most 1 MiB
//	  size    4 bytes   compressed payload length
//	  crc     4 bytes   CRC-32C over the frame's number (8 bytes, from 0), kind, raw, size and the zstd frame
//	  zstd frame
//
//	header    cluster: length, bytes; shard; seed (8 bytes); index; term; configuration index;
//	          configuration: length, bytes; state: the rest
//	records   key: length, bytes; value: length, bytes; and so on, in the store's order;
//	          with stamps, then a uvarint for each of the records, and the length of those (4 bytes)
//	trailer   records, bytes of keys and values; digest (16 bytes)
//
// A stream has one header, any number of record frames, and one trailer. A record spans frames only if it is larger than
// a frame. The digest is the 128-bit xxh3 of the record frames' payloads, without the stamps. Keys and values use the layout of
// engine/store, which never changes. The state belongs to the keyspace and has its own version. A writer that finds damage in its store
// ends the stream with a frame of kind 4, which holds the error message, instead of the trailer.
//
// Where compression saves little, most zstd frames hold their payload uncompressed (frame_writer.go).
//
// Followers receive version 1, which earlier releases can read. Backups use version 2, which saves 11 bytes per key by
// omitting the key's position. The reader recomputes it from the header's seed and the key (store.AppendCompact).
//
// Stamps pass on the order in which values were last written, for eviction (store.Head.Stamp). They differ between replicas. A stream has
// them only if its store has stamps of its own, and so only after the upgrade is finalized.
package snapshot
