package bounds

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// errQueryMemory is part of the error of a query that exceeds search-query-memory.
const errQueryMemory = "needs too much memory"

// searchCase is a query, and part of the error with which it may fail.
type searchCase struct {
	name    string
	args    []string
	mayFail string
}

func searchCases() []searchCase {
	search := func(query, options string) []string {
		return append([]string{"FT.SEARCH", "idx", query, "DIALECT", "2", "PARAMS", "2", "q", searchVector(0)}, strings.Fields(options)...)
	}
	aggregate := func(steps string) []string { return strings.Fields("FT.AGGREGATE idx * " + steps) }
	const all = " LIMIT 0 1000000"
	return []searchCase{
		{"content", search("*", all), errQueryMemory},
		{"scores", search("common", "WITHSCORES NOCONTENT"+all), errQueryMemory},
		{"sort by text", search("*", "SORTBY body"), ""},
		{"sort all by text", search("*", "SORTBY body"+all), errQueryMemory},
		{"load", aggregate("LOAD *"), errQueryMemory},
		{"sort loaded rows", aggregate("LOAD * SORTBY 2 @body ASC MAX 1000000"), errQueryMemory},
		{"group per document", aggregate("GROUPBY 1 @id REDUCE COUNT 0 REDUCE TOLIST 1 @body"), errQueryMemory},
		{"list", aggregate("LOAD 1 @payload GROUPBY 0 REDUCE TOLIST 1 @payload"), errQueryMemory},
		{"nearest", search("*=>[KNN 1000000 @v $q]", "NOCONTENT"+all), errQueryMemory},
		{"range", search("@v:[VECTOR_RANGE 1000000 $q]=>{$YIELD_DISTANCE_AS: d}", "SORTBY d"), errQueryMemory},
		{"prefix", search("w1*", ""), "ERR"},
		{"suffix", search("*11", ""), "ERR"},
		{"fuzzy", search("%%%w1234%%%", ""), "ERR"},
		{"tag pattern", search("@id:{t1*}", ""), "ERR"},
		{"long union", search(terms(140_000, 140_000, "|"), ""), "ERR"},
		{"long tag list", search("@id:{"+terms(140_000, 140_000, "|")+"}", ""), "ERR"},
		{"wide union", search(terms(2000, 2000, "|"), ""), errQueryMemory},
	}
}

// run sends the query. If others run concurrently, it may also find their shared memory used up.
func (x searchCase) run(t *testing.T, c *client, concurrent bool) {
	r, err := c.try(x.args)
	refused := x.mayFail != "" && strings.Contains(r.err, x.mayFail) || concurrent && strings.Contains(r.err, errQueryMemory)
	if err != nil || r.err != "" && !refused {
		t.Errorf("%s: got %q, %v; want a result or an error with %q", x.name, r.err, err, x.mayFail)
	} else if !concurrent {
		t.Logf("%d bytes, error %q", r.size, r.err)
	}
}

// searchServer is a server on which searches do not time out.
type searchServer struct {
	*server
	client *client
	maxMB  int // the limit on the resident size
}

func startSearchServer(t *testing.T) searchServer {
	t.Helper()
	s := startServer(t, "unlimited", "--appendfsync", "everysec", "--cluster-port", "-1", "--admin-port", "-1",
		"--search-timeout", strconv.FormatInt(timeout.Milliseconds(), 10))
	return searchServer{s, s.connect(t), maxResidentMB}
}

// step runs f as a subtest, and checks that the server still serves and has stayed within its memory.
func (s searchServer) step(t *testing.T, name string, f func(t *testing.T)) {
	t.Run(name, func(t *testing.T) {
		f(t)
		s.client.do(t, "SET alive 1")
		mb := s.peakMB(t)
		t.Logf("peak resident size: %d MB", mb)
		if mb > s.maxMB {
			t.Errorf("the server had %d MB resident, want at most %d", mb, s.maxMB)
		}
	})
}

// concurrently calls f for n new clients at once.
func (s searchServer) concurrently(t *testing.T, n int, f func(i int, c *client)) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for i := range n {
		c := s.connect(t)
		wg.Go(func() {
			defer c.conn.Close()
			f(i, c)
		})
	}
}

// TestResidentSizeOfSearch indexes and queries 200 MB of documents with "maxmemory 64mb". The short form has too few documents to fill
// the memory; it checks the replies, and the memory that does not depend on the data.
func TestResidentSizeOfSearch(t *testing.T) {
	s, docs, cases := startSearchServer(t), long.Or(25_000, 300), searchCases()
	c := s.client
	s.step(t, "bulk load", func(t *testing.T) {
		c.do(t, "FT.CREATE first"+searchSchema)
		c.loadDocuments(t, docs)
		c.awaitIndex(t, "first", docs)
	})
	s.step(t, "backfill", func(t *testing.T) {
		c.do(t, "FT.CREATE idx"+searchSchema)
		c.awaitIndex(t, "idx", docs)
		c.do(t, "FT.DROPINDEX first")
	})
	for _, x := range cases {
		s.step(t, x.name, func(t *testing.T) { x.run(t, c, false) })
	}
	s.step(t, "mixed clients", func(t *testing.T) {
		s.concurrently(t, long.Or(64, len(cases)), func(i int, c *client) { cases[i%len(cases)].run(t, c, true) })
	})
	for _, x := range cases {
		if long.All() && slices.Contains([]string{"nearest", "range", "long union", "long tag list", "wide union"}, x.name) {
			s.step(t, "64 clients/"+x.name, func(t *testing.T) {
				s.concurrently(t, 64, func(_ int, c *client) { x.run(t, c, true) })
			})
		}
	}
	s.step(t, "cursors", func(t *testing.T) {
		for i := range long.Or(500, 20) { // the writes give each cursor its own view of the index
			c.do(t, fmt.Sprintf("HSET doc:%d color changed", i))
			searchCase{"cursor", strings.Fields("FT.AGGREGATE idx common LOAD * WITHCURSOR COUNT 10"), ""}.run(t, c, true)
		}
	})
	s.step(t, "drop with documents", func(t *testing.T) {
		c.do(t, "FT.DROPINDEX idx DD")
		c.await(t, "DBSIZE", "1")
	})
}

// largeValueMB is the allowance for the copies of single large values, which the memory bound does not cover. It is four copies of the
// largest document (16 MB), and does not depend on the number of clients.
const largeValueMB = 4 * 16

// TestResidentSizeOfLargeDocuments indexes documents at and beyond the limits, on a server whose memory is full.
func TestResidentSizeOfLargeDocuments(t *testing.T) {
	long.Test(t, "writes hundreds of megabytes")
	s := startSearchServer(t)
	c := s.client
	s.maxMB += largeValueMB
	(&largeData{client: c}).eachBallast(t, func(key string, i int) []string { return []string{"SET", key, randomText(i, ballastSize)} })
	c.do(t, "FT.CREATE hashes PREFIX 2 big hash SCHEMA body TEXT tags TAG")
	c.do(t, "FT.CREATE json ON JSON PREFIX 1 big SCHEMA $.body AS body TEXT $.tags[*] AS tags TAG")
	jsonWith := func(padding int) string { return `{"body":"common","padding":"` + strings.Repeat("x", padding) + `"}` }
	for _, x := range []struct {
		name, index string
		write       []string
		indexed     int
	}{
		{"8 MB of text", "hashes", []string{"HSET", "big", "body", terms(2_000_000, 100, " ")}, 1},
		{"8 MB of one letter", "hashes", []string{"HSET", "big", "body", strings.Repeat("x ", 4<<20)}, 1},
		{"12 MB of text", "hashes", []string{"HSET", "big", "body", strings.Repeat("x ", 6<<20)}, 0},
		{"many words", "hashes", []string{"HSET", "big", "body", terms(99_990, 99_990, " ")}, 1},
		{"too many words", "hashes", []string{"HSET", "big", "body", terms(1_000_000, 1_000_000, " ")}, 0},
		{"many tags", "hashes", []string{"HSET", "big", "tags", terms(99_990, 99_990, ",")}, 1},
		{"too many tags", "hashes", []string{"HSET", "big", "tags", terms(1_000_000, 1_000_000, ",")}, 0},
		{"8 MB of one tag", "hashes", []string{"HSET", "big", "tags", strings.Repeat("x,", 4<<20)}, 1},
		{"16 MB of JSON", "json", []string{"JSON.SET", "big", "$", jsonWith(16<<20 - 1000)}, 1},
		{"JSON array", "json", []string{"JSON.SET", "big", "$", `{"tags":["` + terms(250_000, 1000, `","`) + `"]}`}, 1},
	} {
		s.step(t, x.name, func(t *testing.T) {
			c.must(t, x.write)
			if x.indexed > 0 {
				c.awaitIndex(t, x.index, x.indexed)
			} else if r, err := c.try([]string{"FT.SEARCH", x.index, "*"}); err != nil || !strings.Contains(r.err, "too large to be indexed") {
				t.Errorf("got %q, %v; want an error about the document", r.err, err)
			}
		})
		s.step(t, x.name+"/queries", func(t *testing.T) {
			if x.indexed > 0 {
				s.queryLargeDocument(t, x.index)
			}
			c.do(t, "DEL big")
			c.awaitIndex(t, x.index, 0)
		})
	}
	s.step(t, "hash larger than memory", func(t *testing.T) {
		c.fill(t, "hash")
		c.do(t, "HSET hash body common")
		c.awaitIndex(t, "hashes", 1)
		s.queryLargeDocument(t, "hashes")
	})
	s.maxMB = maxResidentMB
	c.do(t, "MEMORY PURGE")
	s.peakMB(t)
	s.step(t, "many indexes", func(t *testing.T) {
		const indexes, docs = 100, 300
		for i := range indexes {
			c.do(t, "FT.CREATE idx"+strconv.Itoa(i)+searchSchema)
		}
		c.loadDocuments(t, docs)
		for i := range indexes {
			c.awaitIndex(t, "idx"+strconv.Itoa(i), docs)
		}
	})
}

// queryLargeDocument has 64 clients read the document of an index at once.
func (s searchServer) queryLargeDocument(t *testing.T, index string) {
	queries := [][]string{{"*"}, {"*", "RETURN", "1", "body"}, {"*", "NOCONTENT", "SORTBY", "body"}, {`"x x"|"w1 w2"`, "NOCONTENT"}}
	s.concurrently(t, 64, func(i int, c *client) {
		searchCase{"large document", append([]string{"FT.SEARCH", index}, queries[i%len(queries)]...), ""}.run(t, c, true)
	})
}
