package integration

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// Clients on every node cache their reads while another client writes and the leader is killed and restarted. Each client must soon see
// every new value, although it never refetches a cached one without an invalidation.
func TestClientSideCachesAreInvalidatedAcrossFailover(t *testing.T) {
	long.Test(t, "waits for failovers")
	t.Parallel()
	members := startMembers(t, 3, failover)
	ctx := context.Background()
	var readers []rueidis.Client
	for _, n := range members {
		c, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: addrsOf([]*nodes.Server{n}), ForceSingleClient: true})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		readers = append(readers, c)
	}
	cacheHits := 0
	round := func(n int, down *nodes.Server) {
		t.Helper()
		key, value := "k"+strconv.Itoa(n%3), strconv.Itoa(n)
		for i, at := range members {
			if at != down {
				w := newClient(t, members[(i+n)%3])
				if members[(i+n)%3] == down {
					w = newClient(t, at)
				}
				eventually(t, "the value is written", func() bool { return w.Set(ctx, key, value, 0).Err() == nil })
				break
			}
		}
		for i, c := range readers {
			if members[i] == down {
				continue
			}
			get := func() rueidis.RedisResult { return c.DoCache(ctx, c.B().Get().Key(key).Cache(), time.Hour) }
			eventually(t, "node "+strconv.Itoa(i)+"'s client has "+value, func() bool {
				got, err := get().ToString()
				return err == nil && got == value
			})
			if r := get(); r.IsCacheHit() {
				cacheHits++
			}
		}
	}
	for n := range 30 {
		round(n, nil)
	}
	if cacheHits < 60 {
		t.Errorf("%d of 90 reads were cache hits, want at least 60", cacheHits)
	}
	leader, _ := awaitLeader(t, members)
	leader.Kill()
	for n := range 20 {
		round(100+n, leader)
	}
	leader.Start()
	for n := range 10 {
		round(200+n, nil)
	}
}
