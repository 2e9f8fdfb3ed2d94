package server

import (
	"encoding/binary"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/internal/test/servertest"
)

var bulkHeader = regexp.MustCompile(`(?m)^\$\d+\r\n`)

// oneLine joins the lines of a reply with spaces. Bulk strings lose their headers; all other types keep theirs.
func oneLine(reply string) string {
	return strings.ReplaceAll(strings.TrimSuffix(bulkHeader.ReplaceAllString(reply, ""), "\r\n"), "\r\n", " ")
}

// replyLine sends a command, whose arguments may be quoted, and returns its reply as oneLine does.
func replyLine(c *servertest.Client, command string) string {
	c.T.Helper()
	return oneLine(c.Do(redistest.Words(c.T, command)...))
}

// runExchanges runs lines of the form "command -> reply". A reply that ends with "…" is a prefix.
func runExchanges(c *servertest.Client, exchanges string) {
	c.T.Helper()
	for line := range strings.Lines(strings.TrimSpace(exchanges)) {
		command, want, _ := strings.Cut(strings.TrimSpace(line), " -> ")
		got := replyLine(c, command)
		if prefix, open := strings.CutSuffix(want, "…"); got != want && !(open && strings.HasPrefix(got, prefix)) {
			c.T.Errorf("%s\n got %.2000s\nwant %s", command, got, want)
		}
	}
}

// quotedVector returns a FLOAT32 vector as an argument for replyLine.
func quotedVector(elements ...float32) string {
	var b []byte
	for _, x := range elements {
		b = binary.LittleEndian.AppendUint32(b, math.Float32bits(x))
	}
	return strconv.Quote(string(b))
}

// startFruit starts a server with the index "fruit" and three documents.
func startFruit(t *testing.T, directives ...string) (*testServer, *servertest.Client) {
	t.Helper()
	ts := start(t, directives...)
	c := ts.dial()
	runExchanges(c, `
		FT.CREATE fruit PREFIX 1 f: SCHEMA name TEXT color TAG price NUMERIC SORTABLE at GEO -> +OK
		HSET f:1 name "red apples" color red price 3 at 10,50 -> :4
		HSET f:2 name "green apple" color green price 1 -> :3
		HSET f:3 name cherry color red price 2 -> :3`)
	return ts, c
}

// fillNumbered creates the index "numbered", and documents doc:0 to doc:count-1 with a number, a tag and a vector.
func fillNumbered(c *servertest.Client, count int, padding string) {
	c.T.Helper()
	runExchanges(c, "FT.CREATE numbered PREFIX 1 doc: SCHEMA n NUMERIC parity TAG v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2 -> +OK")
	var pipeline strings.Builder
	for n := range count {
		v, _ := strconv.Unquote(quotedVector(float32(n)))
		pipeline.WriteString(servertest.Encode("HSET", fmt.Sprint("doc:", n), "n", fmt.Sprint(n), "parity", fmt.Sprint(n%2), "v", v, "padding", padding))
	}
	c.Send(pipeline.String())
	for range count {
		c.Want(":4\r\n")
	}
}

func awaitNoQueryMemory(t *testing.T, servers ...*testServer) {
	t.Helper()
	servertest.Eventually(t, "all query memory is released", func() bool {
		return !slices.ContainsFunc(servers, func(ts *testServer) bool { return ts.host.Node.QueryMemory.Used() != 0 })
	})
}

// TestSearchReplies checks the exact replies of FT.SEARCH and FT.AGGREGATE with their options, on hashes, JSON and
// vectors, in RESP2 and RESP3.
func TestSearchReplies(t *testing.T) {
	t.Parallel()
	_, c := startFruit(t)
	runExchanges(c, `
		FT._LIST -> *1 fruit
		FT.SEARCH fruit cherry -> *3 :1 f:3 *6 name cherry color red price 2
		FT.SEARCH fruit banana -> *1 :0
		FT.SEARCH fruit * LIMIT 0 0 -> *1 :3
		FT.SEARCH fruit * LIMIT 7 2 -> *1 :3
		ft.search fruit * nocontent sortby price -> *4 :3 f:2 f:3 f:1
		FT.SEARCH fruit * RETURN 0 SORTBY price DESC LIMIT 1 1 WITHCOUNT -> *2 :3 f:3
		FT.SEARCH fruit * NOCONTENT SORTBY name ASC WITHSORTKEYS LIMIT 0 1 -> *3 :3 f:3 $cherry
		FT.SEARCH fruit cherry NOCONTENT SORTBY price WITHSORTKEYS -> *3 :1 f:3 #2
		FT.SEARCH fruit cherry NOCONTENT WITHSORTKEYS -> *3 :1 f:3 $-1
		FT.SEARCH fruit cherry WITHSCORES SCORER DOCSCORE RETURN 1 price -> *4 :1 f:3 1 *2 price 2
		FT.SEARCH fruit cherry RETURN 5 price AS cost missing color -> *3 :1 f:3 *4 cost 2 color red
		FT.SEARCH fruit apple NOCONTENT SORTBY price -> *3 :2 f:2 f:1
		FT.SEARCH fruit apple NOCONTENT VERBATIM -> *2 :1 f:2
		FT.SEARCH fruit apples NOCONTENT INFIELDS 1 name INKEYS 2 f:1 f:3 LANGUAGE english -> *2 :1 f:1
		FT.SEARCH fruit * INKEYS 0 -> *1 :0
		FT.SEARCH fruit "the cherry" NOCONTENT -> *2 :1 f:3
		FT.SEARCH fruit "the cherry" NOCONTENT NOSTOPWORDS -> *1 :0
		FT.SEARCH fruit "apple green" NOCONTENT SLOP 0 -> *2 :1 f:2
		FT.SEARCH fruit "apple green" NOCONTENT SLOP 0 INORDER -> *1 :0
		FT.SEARCH fruit * NOCONTENT FILTER price (1 +inf FILTER price -inf (3 -> *2 :1 f:3
		FT.SEARCH fruit * NOCONTENT GEOFILTER at 10 50.001 1 KM -> *2 :1 f:1
		FT.SEARCH fruit @color:{$c} NOCONTENT PARAMS 2 c green DIALECT 2 TIMEOUT 0 FORMAT STRING -> *2 :1 f:2
		FT.AGGREGATE fruit cherry -> *2 :1 *0
		FT.AGGREGATE fruit cherry LOAD * -> *2 :1 *6 name cherry color red price 2
		FT.AGGREGATE fruit cherry ADDSCORES SCORER DOCSCORE LOAD 1 @__key -> *2 :1 *4 __score 1 __key f:3
		FT.AGGREGATE fruit * GROUPBY 1 @color REDUCE SUM 1 @price AS sum SORTBY 2 @sum DESC -> *3 :2 *4 color red sum 5 *4 color green sum 1
		FT.AGGREGATE fruit * APPLY @price*2 AS x FILTER @x>2 SORTBY 1 @x LIMIT 1 1 -> *2 :2 *4 price 3 x 6
		FT.AGGREGATE fruit cherry LOAD 1 @price WITHCURSOR -> *2 *2 :1 *2 price 2 :0
		JSON.SET j:1 $ "{\"n\":1,\"s\":\"x\"}" -> +OK
		FT.CREATE json ON JSON PREFIX 1 j: STOPWORDS 1 foo SCHEMA $.n AS n NUMERIC -> +OK
		FT.SEARCH json "@n:[1 1]" -> *3 :1 j:1 *2 $ {"n":1,"s":"x"}
		FT.SEARCH json * RETURN 2 n $.s -> *3 :1 j:1 *4 n 1 $.s x
		FT.SEARCH json * RETURN 1 n DIALECT 3 -> *3 :1 j:1 *2 n [1]
		FT.INFO json -> *64 +index_name json +index_options *0 +index_definition *…
		HELLO 3 -> %7…
		FT._LIST -> ~2 fruit json
		FT.SEARCH fruit banana -> %5 +attributes *0 +format +STRING +results *0 +total_results :0 +warning *0
		FT.SEARCH fruit cherry NOCONTENT -> %5 +attributes *0 +format +STRING +results *1 %2 +id f:3 +values *0 +total_results :1 +warning *0
		FT.SEARCH fruit cherry WITHSCORES SCORER DOCSCORE WITHSORTKEYS RETURN 1 price -> %5 +attributes *0 +format +STRING +results *1 %5 +id f:3 +score ,1 +sortkey _ +extra_attributes %1 price 2 +values *0 +total_results :1 +warning *0
		FT.AGGREGATE fruit cherry GROUPBY 0 REDUCE TOLIST 1 @color AS all WITHCURSOR -> *2 %5 +attributes *0 +format +STRING +results *1 %2 +extra_attributes %1 all *1 red +values *0 +total_results :1 +warning *0 :0
		FT.INFO json -> %32 +index_name json +index_options *0 +index_definition %…
		FT.DROPINDEX json "" -> +OK
		FT.DROPINDEX fruit dd -> +OK
		KEYS * -> *1 j:1`)

	c.Do("HELLO", "2")
	fillNumbered(c, 6, "")
	params := " PARAMS 2 p " + quotedVector(4.25) + " DIALECT 2 -> "
	runExchanges(c, `
		FT.SEARCH numbered "*=>[KNN 2 @v $p]" RETURN 1 __v_score`+params+`*5 :2 doc:4 *2 __v_score 0.0625 doc:5 *2 __v_score 0.5625
		FT.SEARCH numbered "*=>[KNN 3 @v $p AS d]" NOCONTENT SORTBY n LIMIT 1 5`+params+`*3 :3 doc:4 doc:5
		FT.SEARCH numbered "@parity:{1}=>[KNN 2 @v $p AS d]" NOCONTENT SORTBY d DESC`+params+`*3 :2 doc:3 doc:5
		FT.SEARCH numbered "@v:[VECTOR_RANGE 0.1 $p]=>{$YIELD_DISTANCE_AS: d}" RETURN 1 d`+params+`*3 :1 doc:4 *2 d 0.0625`)
}

// TestSearchErrors checks the error replies of the FT.* commands for unknown indexes, invalid arguments and unsupported options.
func TestSearchErrors(t *testing.T) {
	t.Parallel()
	_, c := startFruit(t)
	runExchanges(c, `
		FT.SEARCH other * -> -no such index
		FT.AGGREGATE other * -> -no such index
		FT.INFO other -> -Unknown index name
		FT.DROPINDEX other -> -Unknown Index name
		FT.DROPINDEX other DD -> -Unknown Index name
		FT.CREATE fruit SCHEMA x TAG -> -Index already exists
		FT.CREATE fruit PREFIX 1 f: SCHEMA name TEXT color TAG price NUMERIC SORTABLE at GEO -> -Index already exists
		FT.CREATE other -> -ERR No schema found
		FT.CREATE other SCHEMA x TEXT x TAG -> -ERR Duplicate field in schema - x
		FT.CREATE other SKIPINITIALSCAN SCHEMA x TEXT -> -ERR SKIPINITIALSCAN is not supported
		FT.CREATE other FILTER @x>1 SCHEMA x TEXT -> -ERR FILTER is not supported
		FT.CREATE other SCHEMA x GEOSHAPE -> -ERR GEOSHAPE is not supported
		FT.CREATE other SCHEMA x TEXT PHONETIC dm:en -> -ERR PHONETIC is not supported
		FT.SEARCH fruit -> -ERR wrong number of arguments for 'ft.search' command
		FT.SEARCH fruit ( -> -ERR Syntax error at offset 0 near (
		FT.SEARCH fruit @x:{a} DIALECT 2 -> -ERR Unknown field at offset 0 near x
		FT.SEARCH fruit * LIMIT 0 -> -ERR Bad arguments for LIMIT: Expected an argument, but none provided
		FT.SEARCH fruit * LIMIT -1 1 -> -ERR Bad arguments for LIMIT: expected an integer from 0 to 2147483647
		FT.SEARCH fruit * LIMIT 1 1000000 -> -ERR Bad arguments for LIMIT: LIMIT exceeds maximum of 1000000
		FT.SEARCH fruit * RETURN 2 x -> -ERR Bad arguments for RETURN: Expected an argument, but none provided
		FT.SEARCH fruit * RETURN 2 x AS -> -ERR Bad arguments for RETURN: RETURN path AS name - must be accompanied with NAME
		FT.SEARCH fruit * PARAMS 1 x -> -ERR Bad arguments for PARAMS: Parameters must be specified in PARAM VALUE pairs
		FT.SEARCH fruit * DIALECT 5 -> -ERR Bad arguments for DIALECT: expected an integer from 1 to 4
		FT.SEARCH fruit * SCORER x -> -ERR Bad arguments for SCORER: the scorer x is not supported
		FT.SEARCH fruit * FORMAT EXPAND -> -ERR Bad arguments for FORMAT: only STRING is supported
		FT.SEARCH fruit * FILTER price nan 1 -> -ERR Bad arguments for FILTER: "nan" is not a number from -Inf to +Inf
		FT.SEARCH fruit * GEOFILTER at 0 0 1 yd -> -ERR Bad arguments for GEOFILTER: the unit must be m, km, mi or ft
		FT.SEARCH fruit * FILTER name 0 1 -> -ERR FILTER cannot be used with…
		FT.SEARCH fruit * LANGUAGE klingon -> -ERR No such language: klingon
		FT.AGGREGATE fruit * GROUPBY 0 REDUCE x 0 -> -ERR No such reducer: x
		FT.AGGREGATE fruit * WITHCURSOR COUNT x -> -ERR Bad arguments for WITHCURSOR: expected an integer…
		FT.CURSOR READ fruit x -> -Bad cursor ID
		FT.CURSOR READ fruit 1 -> -Cursor not found
		FT.CURSOR DEL fruit 1 -> -Cursor does not exist
		LARDER.DROPINDEX fruit -> -ERR unknown command 'LARDER.DROPINDEX'…
		EVAL "return redis.call('FT.SEARCH', 'fruit', '*')" 0 -> -ERR Unknown Redis command called from script…
		EVAL "return redis.call('LARDER.DROPINDEX', 'fruit')" 0 -> -ERR Unknown Redis command called from script…
		`+"FT.SEARCH fruit * SORTBY x -> -ERR Property `x` not loaded nor in schema\n"+
		"FT.SEARCH fruit * PARAMS 4 x 1 x 2 -> -ERR Bad arguments for PARAMS: Duplicate parameter `x`\n"+
		"FT.SEARCH fruit * x -> -ERR Unknown argument `x`\n"+
		"FT.AGGREGATE fruit * x -> -ERR Unknown argument `x` at position 1 for <main>\n"+
		"FT.DROPINDEX fruit x -> -ERR Unknown argument `x`\n"+
		"FT.CURSOR READ fruit 1 x -> -ERR Unknown argument `x`")
	for _, option := range []string{"HIGHLIGHT", "SUMMARIZE", "EXPLAINSCORE", "EXPANDER", "PAYLOAD", "WITHPAYLOADS"} {
		c.Must("FT.SEARCH fruit * "+option, "-ERR "+option+" is not supported\r\n")
		c.Must("FT.AGGREGATE fruit * "+option, "-ERR "+option+" is not supported\r\n")
	}
	if got := c.Do("FT.SEARCH", "fruit", "*", "a\r\n+OK"); strings.Count(got, "\n") != 1 || replyLine(c, "PING") != "+PONG" {
		t.Errorf("an argument with a line break splits the error reply %q", got)
	}
}

// checkSearchOrdering checks that searches keep their order in pipelines and transactions.
func checkSearchOrdering(c *servertest.Client) {
	c.T.Helper()
	const rounds = 20
	pipeline := "FT.CREATE ordered PREFIX 1 o: SCHEMA n NUMERIC\n"
	for n := range rounds {
		pipeline += fmt.Sprintf("HSET o:%d n 1\nFT.SEARCH ordered * LIMIT 0 0\n", n)
	}
	c.Send(servertest.Pipeline(pipeline + "FT.DROPINDEX ordered DD\nEXISTS o:0"))
	c.Want("+OK\r\n")
	for n := range rounds {
		wantReplies(c, ":1\r\n", fmt.Sprintf("*1\r\n:%d\r\n", n+1))
	}
	wantReplies(c, "+OK\r\n", ":0\r\n")
	runExchanges(c, `
		MULTI -> +OK
		FT.CREATE ordered PREFIX 1 o: SCHEMA n NUMERIC -> +QUEUED
		HSET o:1 n 1 -> +QUEUED
		FT.SEARCH ordered * NOCONTENT -> +QUEUED
		FT.SEARCH other * -> +QUEUED
		HLEN o:1 -> +QUEUED
		EXEC -> *5 +OK :1 *2 :1 o:1 -no such index :1
		MULTI -> +OK
		FT.AGGREGATE ordered * LOAD 1 @n -> +QUEUED
		EXEC -> *1 *2 :1 *2 n 1`)
	for _, conflict := range [][2]string{
		{"FT.SEARCH ordered *", "DEL o:1"}, {"FT.AGGREGATE ordered *", `EVAL "return 1" 0`}, {"FT.DROPINDEX ordered DD", "HSET o:2 n 2"},
		{"FT.DROPINDEX ordered DD", "EXISTS o:1"}, {"FT.DROP ordered", "HSET o:2 n 2"},
	} {
		runExchanges(c, "MULTI -> +OK\n"+conflict[0]+" -> +QUEUED\n"+conflict[1]+" -> -ERR this command cannot follow FT.…\nEXEC -> -EXECABORT…")
	}
	runExchanges(c, "FT.SEARCH ordered * NOCONTENT -> *2 :1 o:1")
}

// TestSearchInPipelinesAndTransactions checks that a search sees the earlier writes of its pipeline or transaction, and that conflicting
// commands cannot be queued after it, on a leader and a follower.
func TestSearchInPipelinesAndTransactions(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	checkSearchOrdering(leader.dial())
	leader.dial().Must("FLUSHALL", "+OK\r\n")
	checkSearchOrdering(follower.dial())
}

// TestSearchAndDatabases checks that a search index covers only database 0, follows MOVE, COPY, RENAME and SWAPDB, and is dropped when
// that database is flushed.
func TestSearchAndDatabases(t *testing.T) {
	t.Parallel()
	_, c := startFruit(t, "enable-debug-command yes")
	runExchanges(c, `
		DEBUG RELOAD -> +OK
		FT.SEARCH fruit * NOCONTENT SORTBY price -> *4 :3 f:2 f:3 f:1
		MOVE f:2 1 -> :1
		COPY f:3 f:4 -> :1
		RENAME f:3 other -> +OK
		FT.SEARCH fruit * NOCONTENT SORTBY price -> *3 :2 f:4 f:1
		SELECT 1 -> +OK
		FT.CREATE other SCHEMA x TAG -> -Cannot create index on db != 0
		HSET f:5 price 5 -> :1
		FT.SEARCH fruit * NOCONTENT SORTBY price -> *3 :2 f:4 f:1
		SWAPDB 0 1 -> +OK
		FT.SEARCH fruit * NOCONTENT SORTBY price -> *3 :2 f:2 f:5
		FLUSHDB -> +OK
		FT.SEARCH fruit * NOCONTENT SORTBY price -> *3 :2 f:2 f:5
		FLUSHALL -> +OK
		FT._LIST -> *0
		FT.SEARCH fruit * -> -no such index
		SELECT 0 -> +OK
		FT.CREATE fruit SCHEMA price NUMERIC -> +OK
		FT.SEARCH fruit * -> *1 :0
		FLUSHDB -> +OK
		FT._LIST -> *0`)
}

// TestSearchAndExpiry checks that searches omit expired keys and hash fields even before they are deleted, and that active expiry
// removes them from the index.
func TestSearchAndExpiry(t *testing.T) {
	t.Parallel()
	_, c := startFruit(t, "enable-debug-command yes")
	runExchanges(c, `
		DEBUG SET-ACTIVE-EXPIRE 0 -> +OK
		PEXPIRE f:1 20 -> :1
		HPEXPIRE f:3 20 FIELDS 1 color -> *1 :1`)
	servertest.Eventually(t, "the key and the field expire", func() bool { return replyLine(c, "FT.SEARCH fruit @color:{red}") == "*1 :0" })
	runExchanges(c, `
		FT.SEARCH fruit * RETURN 1 color SORTBY price -> *5 :2 f:2 *2 color green f:3 *0
		DEBUG SET-ACTIVE-EXPIRE 1 -> +OK`)
	servertest.Eventually(t, "the expired key leaves the index", func() bool { return strings.Contains(replyLine(c, "FT.INFO fruit"), "+num_docs :2 ") })
}

// TestSearchDuringClientPause checks that CLIENT PAUSE WRITE holds back FT.DROPINDEX, but not FT.SEARCH.
func TestSearchDuringClientPause(t *testing.T) {
	t.Parallel()
	ts, c := startFruit(t)
	writer := ts.dial()
	c.Must("CLIENT PAUSE 600000 WRITE", "+OK\r\n")
	writer.Send(servertest.Line("FT.DROPINDEX fruit DD"))
	servertest.Eventually(t, "the writer is blocked", func() bool { return infoOf(c, "blocked_clients") == 1 })
	runExchanges(c, `
		FT.SEARCH fruit * LIMIT 0 0 -> *1 :3
		CLIENT UNPAUSE -> +OK`)
	writer.Want("+OK\r\n")
}
