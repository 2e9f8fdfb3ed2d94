package server

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// TestSearchInInfoAndMetrics checks that INFO and the metrics report the number of search indexes, their documents, failures, memory and
// disk usage, and the memory of open cursors.
func TestSearchInInfoAndMetrics(t *testing.T) {
	t.Parallel()
	ts := start(t, "search-query-memory 20000000")
	c := ts.dial()
	scrapeUntil(t, ts, "redis_search_number_of_indexes 0", "redis_search_used_memory_indexes_bytes 0", "larder_search_disk_bytes 0",
		`larder_search_query_memory_limit_bytes 2e\+07`)

	c.Must("FT.CREATE items PREFIX 1 item: SCHEMA price NUMERIC", "+OK\r\n")
	if got := infoNumber(t, c, "modules", "search_number_of_indexes"); got != 1 {
		t.Errorf("INFO modules has %v indexes, want 1", got)
	}
	c.Must("FT.SEARCH items * LIMIT 0 0", "*1\r\n:0\r\n") // waits for the backfill, which would otherwise count the failure again
	c.Must("HSET item:1 price 1", ":1\r\n")
	c.Must("HSET item:2 price 2", ":1\r\n")
	c.Must("HSET item:3 price free", ":1\r\n")
	c.Must("SAVE", "+OK\r\n")
	scrapeUntil(t, ts, "redis_search_number_of_indexes 1", "redis_search_number_of_active_indexes_indexing 0", "larder_search_documents 2",
		"larder_search_indexing_failures 1", "larder_search_backlog_keys 0", "redis_search_used_memory_indexes_bytes [1-9].*",
		"larder_search_disk_bytes [1-9].*")
	servertest.Eventually(t, "store_bytes_on_disk includes the index", func() bool {
		shard := ts.host.Node.Local()[0]
		return infoNumber(t, c, "larder", "store_bytes_on_disk") == float64(shard.Engine.Store().DiskUsage()+shard.Search.DiskBytes())
	})

	if got := c.Do("FT.AGGREGATE", "items", "*", "LOAD", "1", "@price", "WITHCURSOR", "COUNT", "1"); !strings.HasPrefix(got, "*2\r\n") {
		t.Fatalf("got %q, want rows and a cursor", got)
	}
	if got := infoNumber(t, c, "search", "larder_search_query_memory"); got <= 0 {
		t.Errorf("an open cursor uses %v bytes, want more than 0", got)
	}
	c.Must("FT.DROPINDEX items", "+OK\r\n")
	scrapeUntil(t, ts, "redis_search_number_of_indexes 0", "larder_search_documents 0", "larder_search_disk_bytes 0")
}
