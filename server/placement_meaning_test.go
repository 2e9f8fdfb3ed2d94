package server

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/test/redistest"
)

// TestDefinitionsKeepTheirMeaningAfterAMove compares the replies of one shard with those of two. Indexes, feeds and libraries are
// defined before the move, so a shard may lack them, or have them without their database.
func TestDefinitionsKeepTheirMeaningAfterAMove(t *testing.T) {
	t.Parallel()
	const before = `FT.CREATE idx PREFIX 1 doc: SCHEMA n NUMERIC; FT.CREATE second PREFIX 1 other: SCHEMA n NUMERIC; FT.ALIASADD alias idx
		HSET doc:1 n 1 m 2; HSET other:1 n 1; FEED.CREATE changes PREFIX job:; SET job:1 x; RPUSH list b a; MSET w:a 1 w:b 2
		FUNCTION LOAD "#!lua name=l\nredis.register_function('f', function() return redis.call('DBSIZE') end)"`
	const after = `FT.CREATE idx PREFIX 1 doc: SCHEMA n NUMERIC; FT.CREATE idx SCHEMA x TAG; FT.ALTER idx SCHEMA ADD m NUMERIC; FT.ALIASADD alias second
		FT.ALIASUPDATE alias second; FT.SEARCH alias * NOCONTENT; FT.ALIASDEL alias; FT.ALIASDEL alias; FT._LIST
		MULTI; HSET other:2 n 2; FT.SEARCH second * LIMIT 0 0; EXEC; FT.DROPINDEX second DD; FT.DROPINDEX second DD; FT.DROP idx; FT._LIST; DBSIZE
		FEED.CREATE changes PREFIX job:; FEED.CREATE changes PREFIX other:; FEED.ALTER changes MAXLEN 100; FEED.ALTER missing MAXLEN 100; FEED.LIST
		SET job:2 x; XLEN changes; FEED.DROP changes; FEED.DROP changes; FEED.CREATE list PREFIX x; FEED.LIST
		FCALL f 0; SORT list BY w:* GET w:*; EVAL "return redis.call('SORT', 'list', 'BY', 'w:*', 'GET', 'w:*')" 0
		EVAL "return #redis.call('KEYS', '*')" 0; MULTI; DBSIZE; KEYS list; FLUSHDB; RANDOMKEY; EXEC; EVAL "return redis.call('FLUSHDB')" 0
		MULTI; SCRIPT LOAD "return 1"; PUBLISH c m; WAIT 0 0; EXEC; SWAPDB 0 0; FUNCTION LIST; FUNCTION FLUSH; FCALL f 0`
	split := func(script string) []string {
		return strings.FieldsFunc(script, func(r rune) bool { return r == ';' || r == '\n' })
	}
	run := func(op metadata.Op) (replies []string) {
		ts := start(t)
		c := ts.dial()
		for _, line := range split(before) {
			if reply := c.Do(redistest.Words(t, strings.TrimSpace(line))...); reply[0] == '-' {
				t.Fatalf("%s: %s", line, reply)
			}
		}
		if op != nil {
			changePlacement(t, []*testServer{ts}, op)
		}
		for _, line := range split(after) {
			replies = append(replies, c.Do(redistest.Words(t, strings.TrimSpace(line))...))
		}
		return replies
	}
	want := run(nil)
	for db := range 2 {
		for i, got := range run(moveOf(db, 0)) {
			if got != want[i] {
				t.Errorf("after a move of database %d, %s returned %q, want %q", db, strings.TrimSpace(split(after)[i]), got, want[i])
			}
		}
	}
}
