package server

import (
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// checkSearchPermissions checks the key patterns of a user on the index of fillNumbered, with at least 30 documents.
// setUser applies rules to the user "limited", and c is a new client.
func checkSearchPermissions(c *servertest.Client, setUser func(rules string)) {
	c.T.Helper()
	params := " PARAMS 2 p " + quotedVector(0) + " DIALECT 2 -> "
	setUser("reset on nopass +@search ~doc:1? %W~doc:2?")
	runExchanges(c, `
		FT.SEARCH numbered * NOCONTENT SORTBY n LIMIT 0 1 -> *2 :30 doc:0
		AUTH limited x -> +OK
		HGETALL doc:10 -> -NOPERM…
		FT._LIST -> *1 numbered
		FT.SEARCH numbered * LIMIT 0 0 -> *1 :10
		FT.SEARCH numbered * NOCONTENT SORTBY n DESC LIMIT 1 2 -> *3 :10 doc:18 doc:17
		FT.SEARCH numbered * INKEYS 2 doc:1 doc:20 -> *1 :0
		FT.SEARCH numbered "*=>[KNN 2 @v $p]" NOCONTENT`+params+`*3 :2 doc:10 doc:11
		FT.SEARCH numbered "@parity:{1}=>[KNN 2 @v $p]" NOCONTENT`+params+`*3 :2 doc:11 doc:13
		FT.SEARCH numbered "@v:[VECTOR_RANGE 101 $p]" NOCONTENT`+params+`*2 :1 doc:10
		FT.AGGREGATE numbered * GROUPBY 0 REDUCE SUM 1 @n AS sum -> *2 :1 *2 sum 145
		FT.DROPINDEX numbered DD -> -NOPERM DD needs permission to write all keys with the prefix "doc:"`)
	_, id := cursorReply(c.T, replyLine(c, "FT.AGGREGATE numbered * WITHCURSOR COUNT 1"))
	setUser("resetkeys ~doc:5")
	runExchanges(c, `
		FT.CURSOR READ numbered `+id+` -> -Cursor not found
		FT.SEARCH numbered * NOCONTENT -> *2 :1 doc:5`)
	setUser("resetkeys (+ft.search ~doc:7) (+get ~*)")
	runExchanges(c, `
		FT.SEARCH numbered * NOCONTENT -> *2 :1 doc:7
		FT.AGGREGATE numbered * -> *1 :0`)
	setUser("clearselectors %R~*")
	runExchanges(c, `
		FT.SEARCH numbered * LIMIT 0 0 -> *1 :30
		FT.DROPINDEX numbered DD -> -NOPERM DD needs…`)
	setUser("-@search +@read")
	runExchanges(c, `
		FT.SEARCH numbered * LIMIT 0 0 -> *1 :30
		FT.CREATE other SCHEMA n NUMERIC -> -NOPERM…
		FT.DROPINDEX numbered -> -NOPERM…`)
	setUser("+@all -@search")
	runExchanges(c, "FT.SEARCH numbered * -> -NOPERM…")
	setUser("-@all +@search resetkeys ~doc:*")
	runExchanges(c, "FT.DROPINDEX numbered DD -> +OK")
}

// TestSearchPermissions checks that searches, aggregations and cursors return only the documents that the user may read, and that
// FT.DROPINDEX DD needs write permission, on a leader and a follower.
func TestSearchPermissions(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	for _, ts := range []*testServer{leader, follower} {
		admin := ts.dial()
		fillNumbered(admin, 30, "")
		checkSearchPermissions(ts.dial(), func(rules string) { admin.Must("ACL SETUSER limited "+rules, "+OK\r\n") })
		admin.Must("DBSIZE", ":0\r\n")
	}
}
