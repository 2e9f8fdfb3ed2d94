package client

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"
	"time"
)

// CACHE.LIMIT and the fallback script must make the same decisions.
func TestLimiterDecisions(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		ctx, db := t.Context(), connect(t, s)
		for _, test := range []struct {
			name     string
			limits   []Limit
			requests []int // their sizes
			want     []Decision
		}{
			{"bucket", []Limit{Bucket(1, time.Hour, 3)}, []int{1, 2, 1, 4, 0, -1, 0, -5, 3, 1}, []Decision{
				{OK: true, Remaining: 2, Reset: time.Hour, Limit: 3},
				{OK: true, Remaining: 0, Reset: 3 * time.Hour, Limit: 3},
				{OK: false, Remaining: 0, RetryAfter: time.Hour, Reset: 3 * time.Hour, Limit: 3},
				{OK: false, Remaining: 0, RetryAfter: time.Hour, Reset: 3 * time.Hour, Limit: 3}, // a cached refusal
				{OK: false, Remaining: 0, RetryAfter: time.Hour, Reset: 3 * time.Hour, Limit: 3},
				{OK: true, Remaining: 1, Reset: 2 * time.Hour, Limit: 3},
				{OK: true, Remaining: 1, Reset: 2 * time.Hour, Limit: 3},
				{OK: true, Remaining: 3, Reset: 0, Limit: 3},
				{OK: true, Remaining: 0, Reset: 3 * time.Hour, Limit: 3},
				{OK: false, Remaining: 0, RetryAfter: time.Hour, Reset: 3 * time.Hour, Limit: 3},
			}},
			{"window", []Limit{Window(3, 32*time.Hour)}, []int{2, 2, 1, 1, -1, 0, 4}, []Decision{
				{OK: true, Remaining: 1, Reset: 33 * time.Hour, Limit: 3},
				{OK: false, Remaining: 1, RetryAfter: 33 * time.Hour, Reset: 33 * time.Hour, Limit: 3},
				{OK: true, Remaining: 0, Reset: 33 * time.Hour, Limit: 3},
				{OK: false, Remaining: 0, RetryAfter: 33 * time.Hour, Reset: 33 * time.Hour, Limit: 3},
				{OK: true, Remaining: 1, Reset: 33 * time.Hour, Limit: 3},
				{OK: true, Remaining: 1, Reset: 33 * time.Hour, Limit: 3},
				{OK: false, Remaining: 1, RetryAfter: -time.Millisecond, Reset: 33 * time.Hour, Limit: 3},
			}},
			{"both", []Limit{Bucket(1, time.Hour, 100), Window(2, 320*time.Hour)}, []int{2, 1}, []Decision{
				{OK: true, Remaining: 0, Reset: 330 * time.Hour, Limit: 2},
				{OK: false, Remaining: 0, RetryAfter: 330 * time.Hour, Reset: 330 * time.Hour, Limit: 2},
			}},
		} {
			limiter := NewLimiter(db, prefix+test.name, test.limits...)
			for i, n := range test.requests {
				got, err := limiter.AllowN(ctx, "", n)
				if err != nil {
					t.Fatal(test.name, err)
				}
				want := test.want[i]
				if !roughlyEqual(got.RetryAfter, want.RetryAfter, test.limits) || !roughlyEqual(got.Reset, want.Reset, test.limits) {
					t.Errorf("%s, request %d: got %+v, want about %+v", test.name, i+1, got, want)
				}
				got.RetryAfter, got.Reset, want.RetryAfter, want.Reset = 0, 0, 0, 0
				if got != want {
					t.Errorf("%s, request %d: got %+v, want %+v", test.name, i+1, got, want)
				}
			}
		}
	})
}

// roughlyEqual compares durations, allowing for elapsed time and for the granularity of a window.
func roughlyEqual(got, want time.Duration, limits []Limit) bool {
	slack := time.Minute
	for _, l := range limits {
		if l.kind == "WINDOW" {
			slack = l.period / 32
		}
	}
	return got == want || want > 0 && got <= want && got > want-slack-time.Minute
}

func TestFixedWindowResets(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		limiter := NewLimiter(connect(t, s), prefix, Fixed(2, 100*time.Millisecond))
		for granted := 0; granted < 5; {
			d, err := limiter.Allow(t.Context(), "")
			if err != nil || d.Limit != 2 || d.RetryAfter > 100*time.Millisecond {
				t.Fatal(d, err)
			}
			if d.OK {
				granted++
				continue
			}
			time.Sleep(d.RetryAfter)
		}
	})
}

// Refusals are cached locally, so that a client over its limit causes no load on the server.
func TestRefusalsAreCached(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		limiter := NewLimiter(connect(t, s), prefix, Bucket(1, time.Hour, 1))
		for i, want := range []bool{true, false} {
			if d, err := limiter.Allow(t.Context(), "a"); err != nil || d.OK != want {
				t.Fatal(i, d, err)
			}
		}
		s.ask(t, "DEL", prefix+"a")
		if d, err := limiter.Allow(t.Context(), "a"); err != nil || d.OK {
			t.Errorf("got %+v, %v, want the cached refusal", d, err)
		}
		if d, err := limiter.Allow(t.Context(), "b"); err != nil || !d.OK {
			t.Errorf("got %+v, %v for another id, want it allowed", d, err)
		}
	})
}

func TestLimiterRejectsAfterAnErrorReply(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		s.ask(t, "RPUSH", prefix+"list", "a")
		d, err := NewLimiter(connect(t, s), prefix, Bucket(1, time.Hour, 1)).Allow(t.Context(), "list")
		if err == nil || d.OK {
			t.Errorf("got %v, %v, want an error and the request denied", d, err)
		}
	})
}

func TestLimiterFollowsOnErrorWithoutServer(t *testing.T) {
	onDedicatedServers(t, func(t *testing.T, s *server) {
		db := connect(t, s)
		s.kill()
		limiter := NewLimiter(db, "", Bucket(1, time.Hour, 1))
		d, err := limiter.Allow(t.Context(), "")
		if err == nil || !d.OK {
			t.Errorf("got %v, %v, want an error and the request allowed", d, err)
		}
		limiter.OnError = Deny
		d, err = limiter.Allow(t.Context(), "")
		if err == nil || d.OK {
			t.Errorf("got %v, %v, want an error and the request denied", d, err)
		}
		stopped, cancel := context.WithCancel(t.Context())
		cancel()
		_, err = limiter.Allow(stopped, "")
		wantErrorIs(t, err, context.Canceled)
	})
}

func TestHandlerSetsRateLimitHeaders(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *server, prefix string) {
		limiter := NewLimiter(connect(t, s), prefix, Bucket(1, time.Hour, 2))
		handler := limiter.Handler(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusNoContent)
		}), func(r *http.Request) string { return r.Header.Get("Account") })
		for _, want := range []struct {
			status    int
			remaining string
		}{{204, "1"}, {204, "0"}, {429, "0"}} {
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
			h := w.Header()
			if w.Code != want.status || h.Get("RateLimit-Limit") != "2" || h.Get("RateLimit-Remaining") != want.remaining {
				t.Errorf("got %d, %v; want %+v", w.Code, h, want)
			}
			retry, _ := strconv.Atoi(h.Get("Retry-After")) // 0 if the header is missing
			if refused := w.Code == 429; refused != (retry > 0) || refused && (retry > 3600 || retry < 3600-int(testTimeout.Seconds())) {
				t.Errorf("status %d has Retry-After %q, want about an hour for 429 only", w.Code, h.Get("Retry-After"))
			}
		}
	})
}
