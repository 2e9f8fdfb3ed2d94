// Package vector computes distances between vectors, and finds nearest neighbors in an index on disk.
//
// The index stores each vector as a row of 8-bit codes with a bound on the quantization error. Nearby rows form a partition,
// which is one value in Pebble, and nearby partitions form a group. The centers of all partitions and groups, the directory,
// stay in memory. A search scans partitions in the order of their centers' distance, and asks the caller for the exact
// distances of the rows that the error bounds cannot rule out. DESIGN.md gives the reasons.
//
// # Invariants
//
//   - Every vector has one live row, in the partition that its location record names.
//   - No partition or group is empty.
//   - Every live vector of a partition lies within the partition's radius of its center.
//   - While a partition keeps its cacheEntry, rows are only appended to its value. A version of the index reads the first
//     slots rows, and skips those in its own set of dead slots.
//
// # Format
//
// Keys follow the index's prefix. Integers are big-endian in keys and little-endian in values.
//
//	'd' 'g' group(4)      the group's center, as a row; groups are numbered from 0 without gaps
//	'd' 'o'               the origin, as a float32 per dimension; absent until the first split
//	'd' 'p' partition(4)  group(4) slots(4) dead slots(16) radius(float64), then the center as a row
//	'l' id(4)             partition(4): the location of a vector
//	'r' partition(4)      the partition's rows, concatenated
//
// A row is
//
//	codes(int8 per dimension) id(4) scale(float32) norm(float64) error(float64)
//
// It represents the point scale*codes, whose length is norm. The vector minus the origin lies within the Euclidean
// distance error of that point. Under Cosine, vectors are normalized first.
//
// Rows are appended with Merge, so the DB must use Merger or Pebble's default merger, which both concatenate.
package vector
