package commands

import "github.com/larder-db/larder/server/node"

// infoSearch writes the Search section. Fields that start with "search_" are Redis's.
func infoSearch(f *infoSnapshot, b *infoText) {
	u := f.host.Node.SearchUsage()
	var docs, failures int64
	f.eachCountedShard(func(sh *node.Shard) {
		counts := sh.Search.Usage()
		docs, failures = docs+counts.Docs, failures+counts.Failures
	})
	b.int("search_number_of_indexes", int64(u.Indexes))
	b.int("search_number_of_active_indexes_indexing", int64(u.Building))
	b.int("search_total_num_docs_in_indexes", docs)
	b.int("search_errors_indexing_failures", failures)
	b.size("search_used_memory_indexes", u.HeapBytes+u.CacheBytes)
	b.int("larder_search_docs", u.Docs) // of all replicas, also in cluster mode
	b.int("larder_search_vector_cache", u.CacheBytes)
	b.int("larder_search_query_memory", u.QueryBytes)
	b.int("larder_search_query_memory_limit", f.host.Node.QueryMemory.Limit())
	b.int("larder_search_backlog", u.Backlog)
	b.int("larder_search_bytes_on_disk", u.DiskBytes)
}
