package server

import (
	"fmt"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"
)

// TestBloomFiltersWithGoRedis checks that go-redis's typed Bloom filter methods work in RESP2 and RESP3, and that BF.SCANDUMP and DUMP
// copy a filter exactly.
func TestBloomFiltersWithGoRedis(t *testing.T) {
	withTypedClients(t, func(t *testing.T, c *goredis.Client, protocol int, want wanted) {
		ctx := t.Context()
		key := fmt.Sprint("filter", protocol)
		ok, err := c.BFReserveExpansion(ctx, key, 0.001, 1000, 4).Result()
		want("BFReserveExpansion", ok, err, "OK")
		added, err := c.BFAdd(ctx, key, "a").Result()
		want("BFAdd", added, err, "true")
		many, err := c.BFMAdd(ctx, key, "a", "b").Result()
		want("BFMAdd", many, err, "[false true]")
		many, err = c.BFInsert(ctx, key, &goredis.BFInsertOptions{NoCreate: true}, "c").Result()
		want("BFInsert", many, err, "[true]")
		exists, err := c.BFExists(ctx, key, "b").Result()
		want("BFExists", exists, err, "true")
		info, err := c.BFInfo(ctx, key).Result()
		want("BFInfo", info, err, "{1000 2080 1 3 4}")
		info, err = c.BFInfoItems(ctx, key).Result()
		want("BFInfoItems", info, err, "{0 0 0 3 0}")

		for at, to := int64(0), "chunks"+key; ; {
			chunk, err := c.BFScanDump(ctx, key, at).Result()
			if err != nil {
				t.Fatal(err)
			}
			if at = chunk.Iter; at == 0 {
				break
			}
			ok, err := c.BFLoadChunk(ctx, to, at, chunk.Data).Result()
			want("BFLoadChunk", ok, err, "OK")
		}
		payload, err := c.Dump(ctx, key).Result()
		if err != nil || !strings.HasPrefix(payload, "\x07\x81") {
			t.Errorf("DUMP: %q, %v", payload[:min(len(payload), 20)], err)
		}
		ok, err = c.Restore(ctx, "dump"+key, 0, payload).Result()
		want("Restore", ok, err, "OK")
		for _, copied := range []string{"chunks" + key, "dump" + key} {
			many, err = c.BFMExists(ctx, copied, "a", "b", "c", "d").Result()
			want("BFMExists "+copied, many, err, "[true true true false]")
			again, err := c.Dump(ctx, copied).Result()
			if again != payload || err != nil {
				t.Errorf("%s differs, %v", copied, err)
			}
		}
	})
}
