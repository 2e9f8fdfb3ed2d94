package integration

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/larder-db/larder/internal/test/long"
)

// TestKeptValuesFollowTheData has clients keep what they have read, at each node, while another one writes, the leader is killed and comes
// back. A value that was written is what each of them has soon after, though nobody asks the server again for what is kept.
func TestKeptValuesFollowTheData(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	t.Parallel()
	nodes := startMembers(t, 3, failover)
	ctx := context.Background()
	var readers []rueidis.Client
	for _, n := range nodes {
		c, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: addrsOf([]*server{n}), ForceSingleClient: true})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		readers = append(readers, c)
	}
	kept := 0
	round := func(n int, without *server) {
		t.Helper()
		key, value := "k"+strconv.Itoa(n%3), strconv.Itoa(n)
		for i, at := range nodes {
			if at != without {
				w := clientOf(t, nodes[(i+n)%3])
				if nodes[(i+n)%3] == without {
					w = clientOf(t, at)
				}
				eventually(t, "the value is written", func() bool { return w.Set(ctx, key, value, 0).Err() == nil })
				break
			}
		}
		for i, c := range readers {
			if nodes[i] == without {
				continue
			}
			get := func() rueidis.RedisResult { return c.DoCache(ctx, c.B().Get().Key(key).Cache(), time.Hour) }
			eventually(t, "node "+strconv.Itoa(i)+"'s client has "+value, func() bool {
				got, err := get().ToString()
				return err == nil && got == value
			})
			if r := get(); r.IsCacheHit() {
				kept++
			}
		}
	}
	for n := range 30 {
		round(n, nil)
	}
	if kept < 60 {
		t.Errorf("%d reads of 90 were answered by what the clients keep", kept)
	}
	leader, _ := leaderOf(t, nodes)
	leader.kill()
	for n := range 20 {
		round(100+n, leader)
	}
	leader.start()
	for n := range 10 {
		round(200+n, nil)
	}
}
