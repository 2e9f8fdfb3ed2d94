// Package index stores the search indexes of one replica in a Pebble database, and evaluates queries against them.
//
// The database holds derived data only. It has no write-ahead log: after a crash it is in the state of some earlier
// Batch, whose Progress tells the owner which changes to repeat. A database that cannot be opened, or that has an
// unknown format, is deleted.
//
// One goroutine writes. Each Batch publishes a View, which pairs a Pebble snapshot with the immutable in-memory state of
// each index. Queries run on a View without locks.
//
// A document has a 32-bit ID for as long as its key is indexed. IDs are reused, so they stay dense.
//
// # Layout
//
// Keys begin with the number of an index (4 bytes) and a kind (1 byte). Numbers in keys are big-endian; a field is its
// position in the schema (2 bytes). Index 0 describes the others. Numbers in values are uvarints.
//
//	index 0   P                       format, Progress, the next index number, and the version of the placeholders
//	          D number                name, specification
//	          S number                counters, and the Refresh if there is one
//	          B number                the slots that remain to be scanned, as a bitmap
//
//	index n   k slot key              ID, fingerprint, expiry times, and the document's postings, for their removal;
//	                                  the end of a long key is hashed
//	          d ID                    fingerprint, key, short values for sorting and for replies (record.go)
//	          w word 0 ID             the document's length, and the word's positions in each field (postings.go)
//	          n field number ID       numbers are encoded so that they sort as bytes
//	          g field lat lon ID
//	          e time kind ID          expiry of the key, or of a hash field
//	          t field tag 0 0 chunk   a set of IDs (idset.go); a zero byte in the tag is followed by 0xff
//	          p field chunk           the documents that have the field, if it is text or has INDEXMISSING
//	          o ID                    why the document is too large to be indexed (placeholder.go)
//	          m ID                    the fields that such a document is indexed without; all of them if this is absent
//	          u ID                    the same for a document that cannot be read
//	          f chunk                 the IDs that are free
//	          v field …               each document's first vector; see package vector
//	          x field n …             each document's vector number n, from 1
package index
