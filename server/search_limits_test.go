package server

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/coordinator"
)

// cursorReply splits the result of replyLine for a cursor into the rows and the cursor's ID.
func cursorReply(t testing.TB, line string) (rows, id string) {
	t.Helper()
	at := strings.LastIndex(line, " :")
	if !strings.HasPrefix(line, "*2 ") || at < 0 {
		t.Fatalf("got %.200q, want rows and a cursor", line)
	}
	return line[len("*2 "):at], line[at+len(" :"):]
}

// TestSearchCursors checks that FT.CURSOR pages through an aggregation, is restricted to its user and index, expires when idle, and is
// limited in number.
func TestSearchCursors(t *testing.T) {
	t.Parallel()
	ts, c := startFruit(t, "search-query-memory 1gb")
	const aggregate = "FT.AGGREGATE fruit * SORTBY 1 @price WITHCURSOR COUNT 1"
	open := func(options string) string {
		t.Helper()
		rows, id := cursorReply(t, replyLine(c, aggregate+options))
		if want := "*2 :3 *2 price 1"; rows != want || id == "0" {
			t.Fatalf("got %s and cursor %s, want %s and an open cursor", rows, id, want)
		}
		return id
	}
	runExchanges(ts.dial(), strings.ReplaceAll(`
		ACL SETUSER other on nopass ~* +@all -> +OK
		AUTH other x -> +OK
		FT.CURSOR READ fruit ID -> -Cursor not found
		FT.CURSOR DEL fruit ID -> -Cursor does not exist
		RESET -> +RESET
		FT.CURSOR READ other ID -> -Cursor not found
		FT.CURSOR READ fruit ID -> *2 *2 :3 *2 price 2 :ID
		FT.CURSOR READ fruit ID COUNT 5 -> *2 *2 :3 *2 price 3 :0
		FT.CURSOR READ fruit ID -> -Cursor not found`, "ID", open("")))
	runExchanges(c, strings.ReplaceAll(`
		FT.CURSOR DEL fruit ID -> +OK
		FT.CURSOR READ fruit ID -> -Cursor not found`, "ID", open("")))
	runExchanges(c, strings.ReplaceAll(`
		FT.CURSOR HELP -> *7 +FT.CURSOR <subcommand>…
		CLIENT PAUSE 600000 WRITE -> +OK
		FT.CURSOR READ fruit ID -> *2 *2 :3 *2 price 2 :ID
		MULTI -> +OK
		FT.CURSOR READ fruit ID COUNT 5 -> +QUEUED
		EXEC -> *1 *2 *2 :3 *2 price 3 :0
		CLIENT UNPAUSE -> +OK`, "ID", open("")))
	id := open(" MAXIDLE 1")
	awaitNoQueryMemory(t, ts)
	c.Must("FT.CURSOR READ fruit "+id, "-Cursor not found\r\n")

	for range coordinator.MaxCursors {
		open("")
	}
	runExchanges(c, fmt.Sprintf("%s -> -ERR this node has %d open cursors…", aggregate, coordinator.MaxCursors))
	if got, want := replyLine(c, "FT.INFO fruit"), fmt.Sprintf("+global_total :%d ", coordinator.MaxCursors); !strings.Contains(got, want) {
		t.Errorf("FT.INFO = %s, want %s in it", got, want)
	}
	ts.end(false)
	awaitNoQueryMemory(t, ts)
}

// TestSearchCursorOutlivesIndex checks that reading a cursor fails cleanly, and frees its memory, after its index has been
// dropped or flushed.
func TestSearchCursorOutlivesIndex(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	runExchanges(c, "FT.CREATE unrelated PREFIX 1 other: SCHEMA n NUMERIC -> +OK")
	for _, removal := range []string{"FT.DROPINDEX numbered DD", "FLUSHALL"} {
		fillNumbered(c, 600, "")
		_, id := cursorReply(t, replyLine(c, "FT.AGGREGATE numbered * LOAD 1 @padding WITHCURSOR COUNT 1"))
		runExchanges(c, removal+" -> +OK\nFT.CURSOR READ numbered "+id+" COUNT 1000 -> -ERR the cursor has been closed; repeat the query…")
		awaitNoQueryMemory(t, ts)
	}
}

// slowAggregation takes about a second on the documents of startSlowSearches.
var slowAggregation = "FT.AGGREGATE numbered * LOAD 1 @padding" + strings.Repeat(" APPLY strlen(lower(upper(@padding))) AS x", 50) + " GROUPBY 0 REDUCE SUM 1 @x"

func startSlowSearches(t *testing.T, directives ...string) (*testServer, *servertest.Client) {
	t.Helper()
	ts := start(t, directives...)
	c := ts.dial()
	fillNumbered(c, 500, strings.Repeat("é", 2000))
	return ts, c
}

// TestSearchLimits checks that queries fail at their timeout or at search-query-memory and free their memory, while a reply larger than
// that limit is spooled and arrives intact.
func TestSearchLimits(t *testing.T) {
	t.Parallel()
	ts, c := startSlowSearches(t, "search-query-memory 1mb", smallSpool)
	runExchanges(c, `
		FT.SEARCH numbered * LIMIT 0 0 -> *1 :500
		`+slowAggregation+` TIMEOUT 1 -> -ERR Timeout limit was reached…
		FT.AGGREGATE numbered * LOAD 1 @padding SORTBY 1 @n MAX 500 -> -ERR the query needs too much memory…
		CONFIG SET search-timeout 1 -> +OK
		`+slowAggregation+` -> -ERR Timeout limit was reached…`)
	awaitNoQueryMemory(t, ts)

	// The reply is larger than the memory for queries.
	want := "*1001\r\n:500\r\n"
	for n := range 500 {
		want += servertest.Bulk(fmt.Sprint("doc:", n)) + servertest.Encode("padding", strings.Repeat("é", 2000))
	}
	c.Send(servertest.Line("FT.SEARCH numbered * SORTBY n RETURN 1 padding LIMIT 0 500 TIMEOUT 0"))
	servertest.Eventually(t, "the reply is in the spool", func() bool { return ts.host.Spool.OnDisk() > 0 })
	wantLarge(t, "FT.SEARCH", c.Reply(), want)
	awaitEmptySpool(t, ts)
	awaitNoQueryMemory(t, ts)
}

// TestSearchInterrupted checks that a query ends when its client disconnects, and when the server stops. The query would
// otherwise run for longer than the test waits.
func TestSearchInterrupted(t *testing.T) {
	t.Parallel()
	ts, c := startSlowSearches(t)
	step := " APPLY strlen(" + strings.Repeat("lower(upper(", 50) + "@padding" + strings.Repeat("))", 50) + ") AS x"
	begin := func(searcher *servertest.Client) {
		searcher.Send(servertest.Line("FT.AGGREGATE numbered * LOAD 1 @padding" + strings.Repeat(step, 250) + " GROUPBY 0 REDUCE SUM 1 @x TIMEOUT 0"))
		servertest.Eventually(t, "the search begins", func() bool { return ts.host.Node.QueryMemory.Used() > 0 })
	}
	searcher := ts.dial()
	begin(searcher)
	searcher.Close()
	servertest.Eventually(t, "the client is gone", func() bool { return infoOf(c, "connected_clients") == 1 })
	awaitNoQueryMemory(t, ts)

	// A cursor outlives the client that opened it.
	searcher = ts.dial()
	_, id := cursorReply(t, replyLine(searcher, "FT.AGGREGATE numbered * LOAD 1 @padding WITHCURSOR COUNT 1"))
	searcher.Close()
	servertest.Eventually(t, "the client is gone", func() bool { return infoOf(c, "connected_clients") == 1 })
	if _, next := cursorReply(t, replyLine(c, "FT.CURSOR READ numbered "+id+" COUNT 1000")); next != "0" {
		t.Errorf("cursor %s is still open after its last row", next)
	}

	begin(c)
	ts.end(false)
	awaitNoQueryMemory(t, ts)
}

// TestSearchFollowsEviction checks that after heavy eviction at maxmemory or maxdisk, a search index contains exactly the
// remaining keys.
func TestSearchFollowsEviction(t *testing.T) {
	long.Test(t, "writes documents until many have been evicted")
	for name, directives := range map[string][]string{
		"maxmemory": policy("allkeys-lru"),
		"maxdisk":   {"maxdisk 64mb", "maxmemory 64mb", "maxmemory-policy allkeys-lru", "appendfsync everysec"},
	} {
		t.Run(name, func(t *testing.T) {
			c := start(t, directives...).dial()
			runExchanges(c, "FT.CREATE cache PREFIX 1 doc: SCHEMA n NUMERIC -> +OK")
			written := 0
			for ; written < 10_000 || infoOf(c, "evicted_keys") < int64(written/2); written += 500 {
				var pipeline strings.Builder
				for n := written; n < written+500; n++ {
					pipeline.WriteString(servertest.Encode("HSET", fmt.Sprint("doc:", n), "n", fmt.Sprint(n), "padding", incompressible(n, 4000)))
				}
				c.Send(pipeline.String())
				refused := false // as writes are after ten seconds without progress, which a busy machine can cause
				for range 500 {
					if reply := c.Reply(); reply == "-"+command.OutOfDisk+"\r\n" {
						refused = true
					} else if reply != ":2\r\n" {
						t.Fatalf("HSET: got %q, want :2", reply)
					}
				}
				if refused {
					servertest.Eventually(t, "writes resume", func() bool { return c.Do("HSET", "doc:0", "n", "0")[0] == ':' })
				}
			}
			servertest.Eventually(t, "the index has exactly the remaining keys", func() bool {
				keys := servertest.Elements(c.Do("KEYS", "*"))
				found := servertest.Elements(c.Do("FT.SEARCH", "cache", "*", "NOCONTENT", "LIMIT", "0", "1000000"))
				slices.Sort(keys)
				slices.Sort(found)
				return slices.Equal(keys, found)
			})
			if left := integerOf(c.Do("DBSIZE")); left < 100 {
				t.Errorf("only %d of %d documents are left", left, written)
			} else {
				t.Logf("%d of %d documents are left", left, written)
			}
		})
	}
}

func incompressible(seed, size int) string {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8), byte(seed >> 16)}).Read(b) // never fails
	return string(b)
}

// TestIdleCursorsYieldTheirMemory checks that when query memory runs out, the longest idle cursors are closed to make room, while one
// that is in use survives.
func TestIdleCursorsYieldTheirMemory(t *testing.T) {
	t.Parallel()
	c := start(t, "search-query-memory 2mb").dial()
	fillNumbered(c, 300, strings.Repeat("x", 2000))
	var ids []string
	for range 30 {
		_, id := cursorReply(t, replyLine(c, "FT.AGGREGATE numbered * LOAD 1 @padding WITHCURSOR COUNT 1"))
		if n, err := strconv.ParseInt(id, 10, 64); err != nil || n <= 0 || n >= 1<<53 {
			t.Fatalf("got cursor %s, want one that a double represents exactly", id)
		}
		ids = append(ids, id)
		runExchanges(c, "FT.CURSOR READ numbered "+ids[0]+" -> *2 *2 :300 …") // the first one stays in use
	}
	runExchanges(c, `
		FT.SEARCH numbered "@n:[1 1]" -> *3 :1 doc:1 …
		FT.CURSOR READ numbered `+ids[29]+` -> *2 *2 :300 …
		FT.CURSOR READ numbered `+ids[1]+` -> -Cursor not found`)
}

func TestSearchFailsWhileADocumentIsTooLarge(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	const failure = ` -> -ERR the results may be incomplete, because "large" is too large to be indexed: field v has more than 256 vectors…`
	runExchanges(c, `FT.CREATE i ON JSON SCHEMA $.v AS v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2 -> +OK
		JSON.SET large $ {"v":[`+strings.Repeat("[1],", 256)+`[1]]} -> +OK
		FT.SEARCH i *`+failure+`
		FT.AGGREGATE i *`+failure+`
		FT.DROPINDEX i DD -> +OK`)
	c.Must("EXISTS large", ":0\r\n")
}

func TestSearchFailsWhileAKeyIsTooLong(t *testing.T) {
	t.Parallel()
	c, key := start(t).dial(), strings.Repeat("k", 1<<20)
	c.Must("FT.CREATE i SCHEMA n NUMERIC", "+OK\r\n")
	c.Do("HSET", key, "n", "1")
	if got := c.Do("FT.SEARCH", "i", "*"); !strings.Contains(got, "the name of the key has 1048576 bytes") || len(got) > 500 {
		t.Errorf("got %.1000q, want a short error about the key", got)
	}
	c.Must("FT.DROPINDEX i DD", "+OK\r\n")
	c.Must("DBSIZE", ":0\r\n")
}

func TestSearchFailsUntilADamagedDocumentIsDeleted(t *testing.T) {
	t.Parallel()
	ts, text := start(t, "enable-debug-command yes"), incompressibleText()
	c := ts.dial()
	c.Do("JSON.SET", "damaged", "$", `{"n":1,"text":"`+text+`"}`)
	c.Do("JSON.SET", "intact", "$", `{"n":1}`)
	c.Must("SAVE", "+OK\r\n")
	flipBitIn(t, ts, "shard-1/*.val", text[99:120])
	c.Must("DEBUG RELOAD NOSAVE", "+OK\r\n")
	c.Must("FT.CREATE i ON JSON SCHEMA $.n AS n NUMERIC", "+OK\r\n")
	if got := c.Do("FT.SEARCH", "i", "*"); !strings.Contains(got, `"damaged" cannot be read from disk`) {
		t.Errorf("got %q, want an error about the damaged key", got)
	}
	c.Must("DEL damaged", ":1\r\n")
	c.Must("FT.SEARCH i * NOCONTENT", "*2\r\n:1\r\n"+servertest.Bulk("intact"))
}
