package command

import (
	"fmt"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// bfDebug implements BF.DEBUG. It replies with the item count, followed by one line for each sub-filter.
func bfDebug(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	f, ok := requireBloom(tx, args[1], w)
	if !ok {
		return
	}
	w.Array(1 + len(f.Parts))
	w.BulkString(fmt.Sprintf("size:%d", f.Items))
	for _, p := range f.Parts {
		w.BulkString(fmt.Sprintf("bytes:%d bits:%d hashes:%d hashwidth:64 capacity:%d size:%d ratio:%.6g", p.Bytes, p.Bytes*8, p.Hashes, p.Capacity, p.Items, p.Error))
	}
}

// cfDebug implements CF.DEBUG. It replies with one line of the filter's parameters and counters.
func cfDebug(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if f, ok := requireCuckoo(tx, args[1], errFilterMissing, w); ok {
		w.BulkString(fmt.Sprintf("bktsize:%d buckets:%d items:%d deletes:%d filters:%d max_iterations:%d expansion:%d",
			f.BucketSize, f.Buckets, f.Items, f.Removed, len(f.Parts), f.Iterations, f.Expansion))
	}
}
