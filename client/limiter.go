package client

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/maypok86/otter/v2"
)

// A Limit is a rate limit. Create one with Bucket, Window or Fixed.
type Limit struct {
	kind   string
	count  int
	period time.Duration
	burst  int // only for a bucket
}

// Bucket returns a token bucket limit. It allows up to burst requests at once, and refills evenly at count requests per
// period.
func Bucket(count int, period time.Duration, burst int) Limit {
	return Limit{kind: "BUCKET", count: count, period: period, burst: burst}
}

// Window returns a sliding window limit. It allows at most count requests in any interval of length period.
func Window(count int, period time.Duration) Limit {
	return Limit{kind: "WINDOW", count: count, period: period}
}

// Fixed returns a fixed window limit. It allows at most count requests per period. The windows are aligned to the
// clock: a period of 24 hours is a UTC day.
func Fixed(count int, period time.Duration) Limit {
	return Limit{kind: "FIXED", count: count, period: period}
}

// OnError is a Limiter's policy while the server is unavailable.
type OnError int

const (
	Allow OnError = iota // allow all requests (fail open)
	Deny                 // reject all requests (fail closed)
)

// Limiter is a rate limiter that counts requests per ID on the server.
type Limiter struct {
	OnError OnError // set before the first call

	db        *DB
	prefix    string
	limits    []Limit
	refused   *otter.Cache[string, refusal]
	configErr error // why the limits are invalid, or nil
}

// Decision is the result of a rate limit check. All fields except OK describe the most restrictive limit.
type Decision struct {
	OK         bool
	Remaining  int           // the number of further requests that would be allowed now
	RetryAfter time.Duration // the time until the request would be allowed; negative if it exceeds the limit and never will be
	Reset      time.Duration // the time until the full limit is available again
	Limit      int           // the maximum number of requests allowed at once
}

// refusal is a cached rejection of n requests, so that callers over their limit cause no load on the server.
type refusal struct {
	n        int
	decision Decision
	until    time.Time
	reset    time.Time
}

// maxRefusals is the maximum number of IDs for which a Limiter caches a refusal.
const maxRefusals = 100_000

// NewLimiter returns a Limiter that counts each ID under the key prefix+id. It takes one to eight limits. A request
// must be within all of them, and a rejected request counts against none.
//
// If the limits are invalid, such as Window(1, 60) with a period that lacks its unit, the Limiter rejects every request
// regardless of OnError, and Err returns the reason.
func NewLimiter(db *DB, prefix string, limits ...Limit) *Limiter {
	l := &Limiter{db: db, prefix: prefix, limits: limits, configErr: checkLimits(limits), refused: otter.Must(&otter.Options[string, refusal]{
		MaximumSize: maxRefusals,
		ExpiryCalculator: otter.ExpiryWritingFunc(func(entry otter.Entry[string, refusal]) time.Duration {
			return time.Until(entry.Value.until)
		}),
	})}
	db.closeHooks.add(func() { l.refused.StopAllGoroutines() })
	return l
}

// Err returns an error that wraps ErrLimits if the limits are invalid, and nil otherwise.
func (l *Limiter) Err() error { return l.configErr }

// maxLimits is the maximum number of limits that CACHE.LIMIT accepts.
const maxLimits = 8

// checkLimits returns an error that wraps ErrLimits if the limits are invalid.
func checkLimits(limits []Limit) error {
	if len(limits) == 0 || len(limits) > maxLimits {
		return fmt.Errorf("%w: got %d limits, need 1 to %d", ErrLimits, len(limits), maxLimits)
	}
	for _, l := range limits {
		switch {
		case l.count < 1:
			return fmt.Errorf("%w: %v allows %d requests per %v; the count must be at least 1", ErrLimits, l.kind, l.count, l.period)
		case l.period < time.Millisecond:
			return fmt.Errorf("%w: a period of %v is shorter than a millisecond; include the unit, as in 60*time.Second", ErrLimits, l.period)
		case l.kind == "BUCKET" && l.burst < 1:
			return fmt.Errorf("%w: a bucket with a burst of %d allows no requests", ErrLimits, l.burst)
		}
	}
	return nil
}

// Allow is shorthand for AllowN(ctx, id, 1).
func (l *Limiter) Allow(ctx context.Context, id string) (Decision, error) {
	return l.AllowN(ctx, id, 1)
}

// AllowN decides whether n requests for id are allowed, all or none, and counts them if so. If n is 0, it checks
// whether one request would be allowed, without counting it. A negative n refunds requests that were counted.
//
// If the server is unreachable or has no leader, the decision follows OnError and the error gives the reason. If it
// refuses the call, as for a missing permission or a full database, the request is rejected. After a rejection by a
// limit, calls for n or more requests are rejected locally until RetryAfter has passed.
func (l *Limiter) AllowN(ctx context.Context, id string, n int) (Decision, error) {
	d, err := l.decide(ctx, id, n)
	l.db.telemetry.recordDecision(ctx, l.prefix, d, err)
	return d, err
}

// decide is AllowN without the metrics.
func (l *Limiter) decide(ctx context.Context, id string, n int) (Decision, error) {
	if l.configErr != nil {
		return Decision{}, l.configErr
	}
	if err := ctx.Err(); err != nil {
		return l.fallbackDecision(), err
	}
	key := l.prefix + id
	if r, ok := l.refused.GetIfPresent(key); ok && n >= r.n && n > 0 {
		now := time.Now()
		r.decision.RetryAfter, r.decision.Reset = max(r.until.Sub(now), time.Millisecond), max(r.reset.Sub(now), time.Millisecond)
		return r.decision, nil
	}
	a := l.sendLimit(ctx, key, n)
	if isPermanent(a.err) {
		return Decision{}, a.err
	}
	if a.err != nil {
		return l.fallbackDecision(), a.err
	}
	parts := a.items(maxItems)
	if parts == nil {
		return Decision{}, replyError("unexpected reply to CACHE.LIMIT")
	}
	var numbers [maxItems]int64
	for i, part := range parts {
		numbers[i] = part.number
	}
	d := Decision{
		OK:         n < 0 || n == 0 && numbers[2] == 0 || numbers[0] > 0,
		Remaining:  int(numbers[1]),
		RetryAfter: time.Duration(numbers[2]) * time.Millisecond,
		Reset:      time.Duration(numbers[3]) * time.Millisecond,
	}
	if which := int(numbers[4]); which >= 1 && which <= len(l.limits) {
		d.Limit = l.limits[which-1].capacity()
	}
	switch {
	case n < 0:
		l.refused.Invalidate(key)
	case n > 0 && !d.OK && d.RetryAfter > 0:
		now := time.Now()
		l.refused.Set(key, refusal{n: n, decision: d, until: now.Add(d.RetryAfter), reset: now.Add(d.Reset)})
	}
	return d, nil
}

// fallbackDecision returns the decision that OnError prescribes.
func (l *Limiter) fallbackDecision() Decision { return Decision{OK: l.OnError == Allow} }

// capacity returns the maximum number of requests allowed at once.
func (l Limit) capacity() int {
	if l.kind == "BUCKET" {
		return l.burst
	}
	return l.count
}

// sendLimit sends CACHE.LIMIT or its script. It does not retry, because a request whose reply was lost may have been
// counted.
func (l *Limiter) sendLimit(ctx context.Context, key string, n int) answer {
	args := []string{"CACHE.LIMIT", key, strconv.Itoa(n)}
	for _, limit := range l.limits {
		args = append(args, limit.kind, strconv.Itoa(limit.count), milliseconds(limit.period))
		if limit.kind == "BUCKET" {
			args = append(args, strconv.Itoa(limit.burst))
		}
	}
	link := l.db.link
	ctx, cancel := context.WithTimeout(ctx, link.timeout)
	defer cancel()
	if link.lacksFeature(ctx, limits) {
		return link.runScript(ctx, limitScript, false, []string{key}, args[2:]...)
	}
	return link.send(ctx, []command{{args: args, key: key}})[0]
}
