package server

import (
	"fmt"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/internal/test/long"
)

// TestCuckooFiltersWithGoRedis checks that go-redis's typed cuckoo filter methods work in RESP2 and RESP3, and that CF.SCANDUMP and DUMP
// copy a filter exactly.
func TestCuckooFiltersWithGoRedis(t *testing.T) {
	long.Costly(t, "fills filters through a client library")
	withTypedClients(t, func(t *testing.T, c *goredis.Client, protocol int, want wanted) {
		ctx := t.Context()
		key := fmt.Sprint("cuckoo", protocol)
		ok, err := c.CFReserveWithArgs(ctx, key, &goredis.CFReserveOptions{Capacity: 8, BucketSize: 2, MaxIterations: 10, Expansion: 2}).Result()
		want("CFReserveWithArgs", ok, err, "OK")
		for i := range 50 {
			added, err := c.CFAdd(ctx, key, i).Result()
			want("CFAdd", added, err, "true")
		}
		many, err := c.CFInsertNX(ctx, key, &goredis.CFInsertOptions{NoCreate: true}, 1, 2).Result()
		want("CFInsertNX", many, err, "[0 0]")
		removed, err := c.CFDel(ctx, key, 7).Result()
		want("CFDel", removed, err, "true")
		info, err := c.CFInfo(ctx, key).Result()
		if err != nil || info.NumItemsInserted != 49 || info.NumFilters < 2 {
			t.Errorf("CFInfo: %+v, %v", info, err)
		}
		for at, to := int64(0), "chunks"+key; ; {
			chunk, err := c.CFScanDump(ctx, key, at).Result()
			if err != nil {
				t.Fatal(err)
			}
			if at = chunk.Iter; at == 0 {
				break
			}
			ok, err := c.CFLoadChunk(ctx, to, at, chunk.Data).Result()
			want("CFLoadChunk", ok, err, "OK")
		}
		payload, err := c.Dump(ctx, key).Result()
		if err != nil {
			t.Fatal(err)
		}
		ok, err = c.Restore(ctx, "dump"+key, 0, payload).Result()
		want("Restore", ok, err, "OK")
		for _, copied := range []string{"chunks" + key, "dump" + key} {
			again, err := c.Dump(ctx, copied).Result()
			if again != payload || err != nil {
				t.Errorf("%s differs, %v", copied, err)
			}
		}
	})
}
