package server

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/node"
)

// startSpread starts three nodes, each of which leads one of three shards.
func startSpread(t *testing.T) []*testServer {
	t.Helper()
	list := startThree(t, "shards 3")
	servertest.Eventually(t, "each node leads a shard", func() bool {
		return !slices.ContainsFunc(list, func(ts *testServer) bool { return !slices.ContainsFunc(ts.host.Node.Local(), (*node.Shard).Leads) })
	})
	return list
}

// copyNumbered creates the index of fillNumbered on a cluster, with the first count documents of source.
func copyNumbered(t *testing.T, source *servertest.Client, list []*testServer, count int) {
	t.Helper()
	var clients []*servertest.Client
	for _, ts := range list {
		clients = append(clients, ts.dial())
	}
	fillNumbered(clients[0], 0, "")
	for n := range count {
		key := fmt.Sprint("doc:", n)
		payload := source.Do("DUMP", key)
		payload = payload[strings.Index(payload, "\n")+1 : len(payload)-2]
		servertest.Eventually(t, "a node accepts "+key, func() bool {
			return slices.ContainsFunc(clients, func(c *servertest.Client) bool { return c.Do("RESTORE", key, "0", payload, "REPLACE") == "+OK\r\n" })
		})
	}
}

// readCursorToEnd returns the replies of an aggregation and of its cursor, without the cursor's ID.
func readCursorToEnd(c *servertest.Client, command string) (all string) {
	c.T.Helper()
	for id := ""; id != "0"; command = "FT.CURSOR READ numbered " + id {
		var rows string
		rows, id = cursorReply(c.T, replyLine(c, command))
		all += rows + "\n"
	}
	return all
}

// TestSearchAcrossShards checks that every node of a three-node cluster gives the same search and aggregation replies as a single shard,
// and that cursors across nodes release their memory when they are evicted or a node stops.
func TestSearchAcrossShards(t *testing.T) {
	long.Test(t, "waits until the leaders of a cluster have spread")
	t.Parallel()
	const documents = 1200 // several pages on each shard
	single, list := start(t).dial(), startSpread(t)
	fillNumbered(single, documents, "x")
	copyNumbered(t, single, list, 30)
	for _, ts := range list[1:] {
		runExchanges(ts.dial(), "FT._LIST -> *1 numbered\nFT.CREATE numbered SCHEMA n TAG -> -Index already exists")
	}
	admin := list[1].dial()
	checkSearchPermissions(list[1].dial(), func(rules string) { admin.Must("ACL SETUSER limited "+rules, "+OK\r\n") })
	copyNumbered(t, single, list, documents)

	params := " PARAMS 2 p " + quotedVector(600.25) + " DIALECT 2"
	queries := []string{
		"FT.SEARCH numbered * LIMIT 0 0",
		"FT.SEARCH numbered * LIMIT 5000 5",
		"FT.SEARCH numbered * SORTBY n LIMIT 0 2000",
		"FT.SEARCH numbered @parity:{1} SORTBY n DESC WITHSORTKEYS RETURN 1 padding LIMIT 590 20",
		`FT.SEARCH numbered "@n:[0 0]" WITHSORTKEYS SORTBY n`,
		"FT.SEARCH numbered * INKEYS 0",
		"FT.SEARCH numbered * INKEYS 2 doc:1 doc:2 FILTER n 0 (2 NOCONTENT",
		`FT.SEARCH numbered "*=>[KNN 900 @v $p]" RETURN 1 __v_score LIMIT 880 50` + params,
		`FT.SEARCH numbered "*=>[KNN 0 @v $p]"` + params,
		`FT.SEARCH numbered "*=>[KNN 7 @v $p]" LIMIT 0 0` + params,
		`FT.SEARCH numbered "@parity:{0}=>[KNN 20 @v $p AS d]" SORTBY n DESC RETURN 2 d n LIMIT 3 5` + params,
		`FT.SEARCH numbered "*=>[KNN 20 @v $p AS d]" SORTBY d DESC NOCONTENT` + params,
		`FT.SEARCH numbered "@v:[VECTOR_RANGE 50 $p]=>{$YIELD_DISTANCE_AS: d}" SORTBY d RETURN 1 d` + params,
		"FT.AGGREGATE numbered * GROUPBY 1 @parity REDUCE COUNT 0 REDUCE AVG 1 @n REDUCE QUANTILE 2 @n 0.5 REDUCE COUNT_DISTINCT 1 @n SORTBY 1 @parity",
		"FT.AGGREGATE numbered * LIMIT 0 3",
		"FT.AGGREGATE numbered * LOAD * FILTER @n>1190 SORTBY 2 @n DESC MAX 3",
		`FT.AGGREGATE numbered "*=>[KNN 5 @v $p AS d]" LOAD 1 @__key` + params,
		"FT.TAGVALS numbered parity", "FT.TAGVALS numbered n", "FT.EXPLAIN numbered @parity:{1}",
		"FT.SEARCH numbered (", "FT.SEARCH numbered * SORTBY x", "FT.SEARCH other *", "FT.INFO other", "FT.DROPINDEX other",
	}
	for i, ts := range list {
		c := ts.dial()
		for _, protocol := range []string{"3", "2"} {
			single.Do("HELLO", protocol)
			c.Do("HELLO", protocol)
			for _, query := range queries {
				wantLarge(t, fmt.Sprintf("node %d, RESP%s: %s", i, protocol, query), replyLine(c, query), replyLine(single, query))
			}
		}
		for _, query := range []string{"FT.AGGREGATE numbered * SORTBY 1 @n MAX 2000 WITHCURSOR COUNT 170", "FT.AGGREGATE numbered * LOAD 1 @padding WITHCURSOR COUNT 170"} {
			wantLarge(t, query, readCursorToEnd(c, query), readCursorToEnd(single, query))
		}
		// The order among ties is unspecified, but pages must not overlap.
		seen := map[string]bool{}
		for offset := 0; offset < documents; offset += 100 {
			for _, key := range servertest.Elements(c.Do("FT.SEARCH", "numbered", "*", "NOCONTENT", "SORTBY", "parity", "LIMIT", strconv.Itoa(offset), "100")) {
				seen[key] = true
			}
		}
		if info := replyLine(c, "FT.INFO numbered"); len(seen) != documents || !strings.Contains(info, fmt.Sprintf("+num_docs :%d ", documents)) {
			t.Errorf("node %d: the pages have %d documents, want %d; FT.INFO = %s", i, len(seen), documents, info)
		}
		_, id := cursorReply(t, replyLine(c, "FT.AGGREGATE numbered * WITHCURSOR COUNT 1"))
		c.Must("FT.CURSOR DEL numbered "+id, "+OK\r\n")
	}

	// The part of an idle cursor on another node yields its memory to the queries there.
	reader, other := list[0].dial(), &list[1].host.Node.QueryMemory
	_, yielding := cursorReply(t, replyLine(reader, "FT.AGGREGATE numbered * WITHCURSOR COUNT 1"))
	neighbor := list[1].dial()
	neighbor.Must("CONFIG SET search-query-memory 64kb", "+OK\r\n")
	servertest.Eventually(t, "the cursor yields", func() bool {
		neighbor.Do("FT.SEARCH", "numbered", "*", "LIMIT", "0", "0")
		return other.Used() == 0
	})
	neighbor.Must("CONFIG SET search-query-memory 1gb", "+OK\r\n")
	servertest.Eventually(t, "the limit is raised", func() bool { return other.Limit() == 1<<30 })
	runExchanges(reader, "FT.CURSOR READ numbered "+yielding+" COUNT 5000 -> -ERR the cursor has been closed; repeat the query…")

	// A cursor fails when another node stops, and releases its memory on the others when its own node stops.
	survivor := list[0].dial()
	_, id := cursorReply(t, replyLine(survivor, "FT.AGGREGATE numbered * WITHCURSOR COUNT 1"))
	cursorReply(t, replyLine(list[2].dial(), "FT.AGGREGATE numbered * WITHCURSOR COUNT 1"))
	list[2].end(false)
	runExchanges(survivor, "FT.CURSOR READ numbered "+id+" COUNT 5000 -> -ERR the cursor has been closed; repeat the query…")
	awaitNoQueryMemory(t, list[0], list[2])
}
