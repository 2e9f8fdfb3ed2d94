package client

import (
	"errors"
	"math"
	"net/http"
	"strconv"
	"time"
)

// Handler returns HTTP middleware that passes requests within the limits to next, and answers the others with 429 Too
// Many Requests and Retry-After. Both responses get the headers RateLimit-Limit, RateLimit-Remaining and
// RateLimit-Reset. The function by returns the ID under which a request is counted, such as an account or an IP
// address.
//
// If the server cannot be queried, the request is passed on or answered with 503, depending on OnError. If the limits
// are invalid, the status is 500.
func (l *Limiter) Handler(next http.Handler, by func(*http.Request) string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		d, err := l.Allow(r.Context(), by(r))
		header := w.Header()
		if err == nil {
			header.Set("RateLimit-Limit", strconv.Itoa(d.Limit))
			header.Set("RateLimit-Remaining", strconv.Itoa(d.Remaining))
			header.Set("RateLimit-Reset", seconds(d.Reset))
		}
		switch {
		case d.OK:
			next.ServeHTTP(w, r)
		case errors.Is(err, ErrLimits):
			http.Error(w, "the rate limits of this service are misconfigured", http.StatusInternalServerError)
		case err != nil:
			http.Error(w, "the rate limiter is temporarily unavailable", http.StatusServiceUnavailable)
		default:
			header.Set("Retry-After", seconds(d.RetryAfter))
			http.Error(w, "too many requests", http.StatusTooManyRequests)
		}
	})
}

// seconds formats d in whole seconds. It rounds up, so that a client that waits that long is allowed.
func seconds(d time.Duration) string { return strconv.Itoa(int(math.Ceil(max(d, 0).Seconds()))) }
