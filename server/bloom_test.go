package server

import (
	"fmt"
	"math"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"
)

// TestTypedBloomFilters: go-redis's functions for Bloom filters work in both versions of the protocol, and filters move in chunks and in payloads.
func TestTypedBloomFilters(t *testing.T) {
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
		there, err := c.BFExists(ctx, key, "b").Result()
		want("BFExists", there, err, "true")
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

// TestTypedCountMinSketches is the same for count-min sketches, which move in payloads.
func TestTypedCountMinSketches(t *testing.T) {
	withTypedClients(t, func(t *testing.T, c *goredis.Client, protocol int, want wanted) {
		ctx := t.Context()
		key := fmt.Sprint("sketch", protocol)
		ok, err := c.CMSInitByProb(ctx, key, 0.001, 0.01).Result()
		want("CMSInitByProb", ok, err, "OK")
		counts, err := c.CMSIncrBy(ctx, key, "a", 3, "b", 4).Result()
		want("CMSIncrBy", counts, err, "[3 4]")
		info, err := c.CMSInfo(ctx, key).Result()
		want("CMSInfo", info, err, "{2000 7 7 0}")
		payload, err := c.Dump(ctx, key).Result()
		if err != nil {
			t.Fatal(err)
		}
		ok, err = c.Restore(ctx, "copy"+key, 0, payload).Result()
		want("Restore", ok, err, "OK")
		ok, err = c.CMSMergeWithWeight(ctx, key, map[string]int64{"copy" + key: 2}).Result()
		want("CMSMergeWithWeight", ok, err, "OK")
		counts, err = c.CMSQuery(ctx, key, "a", "b", "c").Result()
		want("CMSQuery", counts, err, "[6 8 0]")
	})
}

// TestTypedTopItems is the same for lists of frequent items.
func TestTypedTopItems(t *testing.T) {
	withTypedClients(t, func(t *testing.T, c *goredis.Client, protocol int, want wanted) {
		ctx := t.Context()
		key := fmt.Sprint("top", protocol)
		ok, err := c.TopKReserveWithOptions(ctx, key, 2, 500, 5, 0.9).Result()
		want("TopKReserveWithOptions", ok, err, "OK")
		expelled, err := c.TopKIncrBy(ctx, key, "a", 3, "b", 4, "c", 5).Result()
		want("TopKIncrBy", expelled, err, "[  a]")
		payload, err := c.Dump(ctx, key).Result()
		if err != nil {
			t.Fatal(err)
		}
		ok, err = c.Restore(ctx, "copy"+key, 0, payload).Result()
		want("Restore", ok, err, "OK")
		for _, key := range []string{key, "copy" + key} {
			list, err := c.TopKListWithCount(ctx, key).Result()
			want("TopKListWithCount", list, err, "map[b:4 c:5]")
			there, err := c.TopKQuery(ctx, key, "a", "b").Result()
			want("TopKQuery", there, err, "[false true]")
			info, err := c.TopKInfo(ctx, key).Result()
			want("TopKInfo", info, err, "{2 500 5 0.9}")
		}
	})
}

// TestTypedCuckooFilters is the same for cuckoo filters.
func TestTypedCuckooFilters(t *testing.T) {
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

// TestTypedTDigests is the same for t-digests.
func TestTypedTDigests(t *testing.T) {
	withTypedClients(t, func(t *testing.T, c *goredis.Client, protocol int, want wanted) {
		ctx := t.Context()
		key := fmt.Sprint("digest", protocol)
		ok, err := c.TDigestCreateWithCompression(ctx, key, 200).Result()
		want("TDigestCreateWithCompression", ok, err, "OK")
		values := make([]float64, 3000)
		for i := range values {
			values[i] = float64(i)
		}
		ok, err = c.TDigestAdd(ctx, key, values...).Result()
		want("TDigestAdd", ok, err, "OK")
		payload, err := c.Dump(ctx, key).Result()
		if err != nil {
			t.Fatal(err)
		}
		ok, err = c.Restore(ctx, "copy"+key, 0, payload).Result()
		want("Restore", ok, err, "OK")
		for _, key := range []string{key, "copy" + key} {
			ends, err := c.TDigestQuantile(ctx, key, 0, 1).Result()
			want("TDigestQuantile", ends, err, "[0 2999]")
			middle, err := c.TDigestQuantile(ctx, key, 0.5).Result()
			if err != nil || math.Abs(middle[0]-1500) > 30 {
				t.Errorf("TDigestQuantile: %v, %v", middle, err)
			}
			info, err := c.TDigestInfo(ctx, key).Result()
			if err != nil || info.Compression != 200 || info.Observations != 3000 {
				t.Errorf("TDigestInfo: %+v, %v", info, err)
			}
			ranks, err := c.TDigestRevRank(ctx, key, 3000, -1).Result()
			want("TDigestRevRank", ranks, err, "[-1 3000]")
		}
		ok, err = c.TDigestMerge(ctx, key, &goredis.TDigestMergeOptions{Compression: 100, Override: true}, key, "copy"+key).Result()
		want("TDigestMerge", ok, err, "OK")
		most, err := c.TDigestByRank(ctx, key, 0, 5999, 6000).Result()
		want("TDigestByRank", most, err, "[0 2999 +Inf]")
	})
}
