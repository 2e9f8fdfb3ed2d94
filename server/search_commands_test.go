package server

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// TestSearchInspection checks the replies of FT.TAGVALS, FT.EXPLAIN, FT.EXPLAINCLI and FT.CONFIG, and that FT.TAGVALS
// respects key permissions.
func TestSearchInspection(t *testing.T) {
	onOneAndSeveralShards(t, func(t *testing.T, ts *testServer, c *servertest.Client) {
		runExchanges(c, `
			FT.TAGVALS fruit color -> *2 green red
			FT.TAGVALS fruit name -> -Not a tag field
			FT.TAGVALS fruit other -> -No such field
			FT.TAGVALS other color -> -no such index
			FT.EXPLAINCLI fruit "@name:apples -@color:{red|gr*} @price:[(1 inf]" DIALECT 2 -> *15 INTERSECT {   @name:UNION {     @name:apples     @name:+appl(expanded)     @name:appl(expanded)   }   NOT{     TAG:@color {       red       PREFIX{gr*}     }   }   NUMERIC {1.000000 < @price <= inf} } …
			FT.EXPLAIN fruit * -> <WILDCARD>…
			FT.EXPLAIN fruit ( -> -ERR Syntax error…
			FT.EXPLAIN other * -> -no such index
			FT.CONFIG SET default_dialect 2 -> +OK
			FT.CONFIG GET DEFAULT_DIALECT -> *1 *2 +DEFAULT_DIALECT 2
			CONFIG GET search-default-dialect -> *2 search-default-dialect 2
			FT.CONFIG SET DEFAULT_DIALECT 9 -> -ERR CONFIG SET failed…
			FT.CONFIG SET ON_TIMEOUT FAIL -> +OK
			FT.CONFIG SET ON_TIMEOUT RETURN -> -Not modifiable at runtime…
			FT.CONFIG SET OTHER 1 -> -Invalid option
			FT.CONFIG GET OTHER -> *0
			FT.CONFIG GET * -> *9 *2 +CURSOR_MAX_IDLE…
			FT.AGGREGATE fruit cherry APPLY "upper('ärger ɐ')" AS u APPLY "lower('ÄRGER Ω')" AS l -> *2 :1 *4 u ÄRGER Ɐ l ärger ω
			JSON.SET j $ "{\"n\":1}" -> +OK
			FT.CREATE json ON JSON SCHEMA $.n AS n NUMERIC -> +OK
			FT.SEARCH json * SORTBY n -> *3 :1 j *4 n 1 $ {"n":1}
			ACL SETUSER limited on nopass ~f:2 +@all -> +OK
			HELLO 3 AUTH limited x -> %7…
			FT.TAGVALS fruit color -> ~1 green
			FT.CONFIG GET TIMEOUT -> %1 +TIMEOUT…`)
	})
}

// TestSearchHybrid checks that FT.HYBRID combines text and vector results by RRF or linearly, applies its filters and post-processing,
// and rejects invalid options.
func TestSearchHybrid(t *testing.T) {
	onOneAndSeveralShards(t, func(t *testing.T, ts *testServer, c *servertest.Client) {
		// For "red" the order is f:1 alone, and for the vector f:3, f:2, f:1, at the distances 0, 1 and 4.
		runExchanges(c, strings.NewReplacer("\tHYBRID", "FT.HYBRID live SEARCH red", "NEAREST", "VSIM @v $p", "PARAMS", "PARAMS 2 p "+quotedVector(3)).Replace(`
			HSET f:1 v `+quotedVector(1)+` -> :1
			HSET f:2 v `+quotedVector(2)+` -> :1
			HSET f:3 v `+quotedVector(3)+` -> :1
			HYBRID NEAREST PARAMS -> -no such index
			FT.ALIASADD live fruit -> +OK
			FT.ALTER live SCHEMA ADD v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2 -> +OK
			HYBRID NEAREST COMBINE RRF 2 CONSTANT 1 PARAMS -> *8 +total_results :3 +results *3 *4 __key f:1 __score 0.75 *4 __key f:3 __score 0.5 *4 __key f:2 __score 0.333333333333 +warnings *0 +execution_time …
			HYBRID NEAREST COMBINE RRF LOAD 1 @name LIMIT 1 1 PARAMS -> *8 +total_results :3 +results *1 *2 name cherry +warnings…
			HYBRID NEAREST COMBINE RRF 2 WINDOW 1 LOAD 3 @__key AS id PARAMS -> *8 +total_results :2 +results *2 *2 id f:1 *2 id f:3 +warnings…
			HYBRID SCORER DISMAX YIELD_SCORE_AS t NEAREST KNN 2 K 2 YIELD_SCORE_AS s COMBINE LINEAR 6 ALPHA 3 BETA 2 YIELD_SCORE_AS c LOAD 1 @price PARAMS -> *8 +total_results :3 +results *3 *6 t 1 c 3 price 3 *6 s 1 c 2 price 2 *6 s 0.5 c 1 price 1 +warnings…
			HYBRID NEAREST RANGE 2 RADIUS 1.5 FILTER @color:{green} LOAD 1 @__key SORTBY 2 @price ASC PARAMS -> *8 +total_results :2 +results *2 *4 __key f:2 price 1 *4 __key f:1 price 3 +warnings…
			HYBRID NEAREST KNN 2 K 1 FILTER 3 @color:{green} POLICY ADHOC LOAD 1 @price FILTER @price<3 PARAMS -> *8 +total_results :1 +results *1 *2 price 1 +warnings…
			HYBRID NEAREST GROUPBY 1 @color REDUCE COUNT 0 AS n SORTBY 2 @n DESC PARAMS -> *8 +total_results :2 +results *2 *4 color red n 2 *4 color green n 1 +warnings…
			HYBRID NEAREST KNN 2 EF_RUNTIME 5 PARAMS -> -ERR Bad arguments for KNN: Missing required argument K
			HYBRID NEAREST KNN 2 K 0 PARAMS -> -ERR Bad arguments for K:…
			HYBRID NEAREST COMBINE RRF 2 ALPHA 1 PARAMS -> -ERR Bad arguments for COMBINE: Unknown argument…
			HYBRID NEAREST SORTBY 1 @other PARAMS -> -ERR Property…
			HYBRID NEAREST WITHCURSOR PARAMS -> -ERR FT.HYBRID does not support WITHCURSOR
			HYBRID NEAREST -> -ERR No such parameter…
			HYBRID vsim @v abc -> -ERR Error parsing vector similarity query…
			HYBRID vsim @name abcd -> -ERR VSIM cannot be used with…
			HYBRID LIMIT 0 1 -> -ERR Bad arguments for VSIM…
			ACL SETUSER limited on nopass ~f:2 +@all -> +OK
			HELLO 3 AUTH limited x -> %7…
			HYBRID NEAREST LOAD 1 @__key PARAMS -> %4 +total_results :1 +results *1 %1 __key f:2 +warnings *0 +execution_time ,…`))
	})
}

// TestSearchScoresDoNotDependOnShards checks that BM25 and TFIDF scores are the same on one shard as on four.
func TestSearchScoresDoNotDependOnShards(t *testing.T) {
	t.Parallel()
	single, sharded := start(t).dial(), start(t, "cluster-enabled yes", "shards 4").dial()
	random := rand.New(rand.NewPCG(1, 1))
	for _, c := range []*servertest.Client{single, sharded} {
		runExchanges(c, "FT.CREATE i SCHEMA a TEXT b TEXT WEIGHT 2 n NUMERIC -> +OK")
	}
	words := func() (s string) {
		for range 1 + random.IntN(8) {
			s += fmt.Sprint(" w", random.IntN(1+random.IntN(30)))
		}
		return s
	}
	for n := range 60 {
		args := []string{"HSET", fmt.Sprint(n), "a", words(), "b", words(), "n", fmt.Sprint(n)}
		single.Do(args...)
		sharded.Do(args...)
	}
	for _, query := range []string{"w1", `"w2|w17"`, `"@b:w1* ~w3"`, `"w0 -w4" SCORER TFIDF`} {
		line := "FT.AGGREGATE i " + query + " ADDSCORES SORTBY 4 @__score DESC @n ASC MAX 100"
		wantLarge(t, line, replyLine(sharded, line), replyLine(single, line))
		line = "FT.SEARCH i " + query + " NOCONTENT WITHSCORES LIMIT 0 1"
		if got, want := strings.Fields(replyLine(sharded, line)), strings.Fields(replyLine(single, line)); got[3] != want[3] {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}
