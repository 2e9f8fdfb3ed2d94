package integration

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/go-redis/redis_rate/v10"
	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
)

// rateLimit refills so slowly that no capacity returns during a test.
var rateLimit = redis_rate.Limit{Rate: 1, Period: time.Hour, Burst: 100}

func newRateLimiter(t *testing.T, s *nodes.Server) *redis_rate.Limiter {
	t.Helper()
	client := redis.NewClient(&redis.Options{Addr: s.Addr(), MaxRetries: -1, ReadTimeout: waitTimeout})
	t.Cleanup(func() { _ = client.Close() })
	return redis_rate.NewLimiter(client)
}

// A limit allows exactly its burst, regardless of the number of concurrent clients.
func TestRedisRate(t *testing.T) {
	t.Parallel()
	s := startLarder(t)
	const clients, requestsPerClient = 10, 30
	var wg sync.WaitGroup
	var mu sync.Mutex
	var remaining []int // the remaining capacity that each allowed request reported
	for range clients {
		limiter := newRateLimiter(t, s)
		wg.Go(func() {
			for range requestsPerClient {
				r, err := limiter.Allow(context.Background(), "user:17", rateLimit)
				if err != nil {
					t.Error(err)
					return
				}
				if r.Allowed == 0 {
					if r.RetryAfter <= 0 || r.RetryAfter > rateLimit.Period {
						t.Errorf("RetryAfter = %v, want a value in (0, %v]", r.RetryAfter, rateLimit.Period)
					}
					continue
				}
				mu.Lock()
				remaining = append(remaining, r.Remaining)
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	if len(remaining) != rateLimit.Burst {
		t.Errorf("%d of %d requests were allowed, want %d", len(remaining), clients*requestsPerClient, rateLimit.Burst)
	}
	slices.Sort(remaining)
	for i, n := range remaining {
		if n != i {
			t.Fatalf("the remaining capacities are %v, want 0, 1, 2, ...", remaining)
		}
	}
}

// A request may consume several units, either all or nothing, or as many as remain.
func TestRedisRateWithWeights(t *testing.T) {
	t.Parallel()
	limiter, ctx := newRateLimiter(t, startLarder(t)), context.Background()
	for i, step := range []struct {
		allow                 func(context.Context, string, redis_rate.Limit, int) (*redis_rate.Result, error)
		n, allowed, remaining int
	}{
		{limiter.AllowN, 60, 60, 40},
		{limiter.AllowN, 60, 0, 0},
		{limiter.AllowN, 10, 10, 30},
		{limiter.AllowAtMost, 60, 30, 0},
		{limiter.AllowAtMost, 1, 0, 0},
	} {
		r, err := step.allow(ctx, "user:18", rateLimit, step.n)
		if err != nil {
			t.Fatal(err)
		}
		if r.Allowed != step.allowed || r.Remaining != step.remaining {
			t.Errorf("request %d for %d units: %d allowed, %d remaining; want %d and %d", i+1, step.n, r.Allowed, r.Remaining, step.allowed, step.remaining)
		}
	}
	if err := limiter.Reset(ctx, "user:18"); err != nil {
		t.Fatal(err)
	}
	if r, err := limiter.AllowN(ctx, "user:18", rateLimit, rateLimit.Burst); err != nil || r.Allowed != rateLimit.Burst {
		t.Errorf("after a reset: got %+v, %v, want the whole burst allowed", r, err)
	}
}
