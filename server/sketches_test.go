package server

import (
	"fmt"
	"math"
	"testing"

	goredis "github.com/redis/go-redis/v9"
)

// TestCountMinSketchesWithGoRedis checks that go-redis's typed count-min sketch methods work in RESP2 and RESP3, also on a sketch copied
// with DUMP and RESTORE.
func TestCountMinSketchesWithGoRedis(t *testing.T) {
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

// TestTopKWithGoRedis checks that go-redis's typed top-k methods work in RESP2 and RESP3, also on a sketch copied with DUMP and RESTORE.
func TestTopKWithGoRedis(t *testing.T) {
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
			listed, err := c.TopKQuery(ctx, key, "a", "b").Result()
			want("TopKQuery", listed, err, "[false true]")
			info, err := c.TopKInfo(ctx, key).Result()
			want("TopKInfo", info, err, "{2 500 5 0.9}")
		}
	})
}

// TestTDigestsWithGoRedis checks that go-redis's typed t-digest methods work in RESP2 and RESP3, also on a digest copied
// with DUMP and RESTORE.
func TestTDigestsWithGoRedis(t *testing.T) {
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
		byRank, err := c.TDigestByRank(ctx, key, 0, 5999, 6000).Result()
		want("TDigestByRank", byRank, err, "[0 2999 +Inf]")
	})
}
