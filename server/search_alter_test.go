package server

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/test/servertest"
)

// onOneAndSeveralShards runs a test on a server with the documents of startFruit.
func onOneAndSeveralShards(t *testing.T, test func(t *testing.T, ts *testServer, c *servertest.Client)) {
	t.Parallel()
	for name, directives := range map[string][]string{"one shard": nil, "three shards": {"cluster-enabled yes", "shards 3"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ts, c := startFruit(t, directives...)
			test(t, ts, c)
			awaitNoQueryMemory(t, ts)
		})
	}
}

// TestSearchAlterAndAliases checks the replies and errors of FT.ALTER and the FT.ALIAS* commands, and that other search commands resolve
// aliases, on one shard and on three.
func TestSearchAlterAndAliases(t *testing.T) {
	onOneAndSeveralShards(t, func(t *testing.T, ts *testServer, c *servertest.Client) {
		runExchanges(c, `
			HSET f:3 weight 8 note sour -> :2
			FT.ALTER fruit SCHEMA ADD note TEXT -> +OK
			FT.ALTER fruit SKIPINITIALSCAN SCHEMA ADD weight NUMERIC -> +OK
			FT.SEARCH fruit "@weight:[8 8] @note:sour" NOCONTENT DIALECT 2 -> *2 :1 f:3
			FT.ALTER fruit SCHEMA ADD weight NUMERIC -> -ERR Duplicate field in schema - weight
			FT.ALTER fruit SCHEMA ADD x TAG y WRONG -> -ERR Invalid field type…
			FT.ALTER fruit SCHEMA DROP x TAG -> -Unknown action passed to ALTER SCHEMA
			FT.ALTER fruit FIELDS ADD x TAG -> -ALTER must be followed by SCHEMA
			FT.ALTER other SCHEMA ADD x TAG -> -Unknown index name
			FT.SEARCH fruit @x:{a} DIALECT 2 -> -ERR Unknown field…
			FT.CREATE red PREFIX 1 f:1 SCHEMA name TEXT -> +OK
			FT.ALIASADD live fruit -> +OK
			FT.ALIASADD live fruit -> -Alias already exists
			FT.ALIASADD live red -> -Alias already exists
			FT.ALIASADD red fruit -> -Alias conflicts with an existing index name
			FT.ALIASADD second live -> -Unknown index name (or name is an alias itself)
			FT.ALIASUPDATE live other -> -Unknown index name (or name is an alias itself)
			FT.ALIASADD "" fruit -> -ERR an alias must have…
			FT.CREATE live SCHEMA x TAG -> -Index already exists
			FT._LIST -> *2 fruit red
			FT.SEARCH live * LIMIT 0 0 -> *1 :3
			FT.INFO live -> *62 +index_name fruit…
			FT.ALTER live SCHEMA ADD x TAG -> +OK
			FT.SEARCH fruit @x:{a} DIALECT 2 -> *1 :0
			FT.ALIASUPDATE live red -> +OK
			FT.ALIASUPDATE live red -> +OK
			FT.AGGREGATE live * LOAD 1 @__key -> *2 :1 *2 __key f:1
			FT.ALIASUPDATE second fruit -> +OK
			FT.ALIASDEL red -> -Alias does not exist
			FT.ALIASDEL second -> +OK
			FT.ALIASDEL second -> -Alias does not exist
			FT.SEARCH second * -> -no such index
			FT.ALIASADD second red -> +OK
			FT.DROPINDEX live DD -> +OK
			EXISTS f:1 -> :0
			FT._LIST -> *1 fruit
			FT.ALIASDEL second -> -Alias does not exist
			FT.ALIASADD live fruit -> +OK
			FLUSHALL -> +OK
			FT.ALIASDEL live -> -Alias does not exist`)
	})
}

// TestSearchContinuesWhileIndexIsReplaced checks that searches on an alias keep succeeding while its index is repeatedly altered,
// replaced and dropped.
func TestSearchContinuesWhileIndexIsReplaced(t *testing.T) {
	onOneAndSeveralShards(t, func(t *testing.T, ts *testServer, c *servertest.Client) {
		runExchanges(c, "FT.ALIASADD live fruit -> +OK")
		var done atomic.Bool
		var searchers sync.WaitGroup
		for _, searcher := range []*servertest.Client{ts.dial(), ts.dial()} {
			searchers.Go(func() {
				for !done.Load() && !t.Failed() {
					runExchanges(searcher, "FT.SEARCH live apple NOCONTENT WITHSCORES TIMEOUT 0 -> *5 :2 …")
				}
			})
		}
		for i, old := 0, "fruit"; i < 10; i, old = i+1, fmt.Sprint("v", i) {
			runExchanges(c, strings.NewReplacer("NEW", fmt.Sprint("v", i), "OLD", old).Replace(`
				FT.ALTER live SCHEMA ADD more TEXT -> +OK
				FT.CREATE NEW PREFIX 1 f: SCHEMA name TEXT -> +OK
				FT.ALIASUPDATE live NEW -> +OK
				FT.DROPINDEX OLD -> +OK`))
		}
		done.Store(true)
		searchers.Wait()
	})
}

// TestSearchAfterPartialChanges checks that if FT.ALTER or FT.ALIASUPDATE reached only some shards, searches stay consistent or fail
// cleanly, and that repeating the command completes it.
func TestSearchAfterPartialChanges(t *testing.T) {
	t.Parallel()
	ts, c := startFruit(t, "cluster-enabled yes", "shards 3")
	last := ts.host.Node.Shard(3)
	logOnLast := func(words ...string) {
		var args [][]byte
		for _, word := range words {
			args = append(args, []byte(word))
		}
		b := &engine.Batch{Replies: unheard{}}
		b.AddWrite(command.Lookup(args[0]), 0, args)
		if err := last.ProposeAndWait(t.Context(), b); err != nil {
			t.Fatal(err)
		}
	}
	original := last.Search.Definitions()[0].Spec
	runExchanges(c, `
		FT.CREATE none PREFIX 1 none: SCHEMA name TEXT -> +OK
		FT.ALTER fruit SCHEMA ADD x TAG -> +OK
		FT.ALIASADD live fruit -> +OK`)
	logOnLast(command.DropIndex, "fruit")
	runExchanges(c, "FT.SEARCH live * -> -no such index")
	logOnLast(command.CreateIndex, "fruit", original)
	runExchanges(c, "FT.SEARCH live * LIMIT 0 0 -> *1 :3")
	logOnLast(command.SetAlias, "live", "none", "ADD")
	runExchanges(c, `
		FT.SEARCH live apple|cherry NOCONTENT -> *4 :3 …
		FT.SEARCH live @x:{a} DIALECT 2 -> -ERR Unknown field…
		FT.ALTER live SCHEMA ADD x TAG -> +OK
		FT.ALTER live SCHEMA ADD x TAG -> -ERR Duplicate field in schema - x
		FT.ALIASUPDATE live fruit -> +OK
		FT.SEARCH live @x:{a} DIALECT 2 -> *1 :0`)
	if got := last.Search.Aliases()["live"]; got != "fruit" {
		t.Errorf("the last shard's alias points to %q, want fruit", got)
	}
}
