package history

import (
	"fmt"
	"time"
)

// rateLimit is a sliding window or a token bucket.
type rateLimit struct {
	window bool
	count  int64
	period time.Duration
	burst  int64 // of a bucket
}

// parseLimits parses the WINDOW and BUCKET arguments of CACHE.LIMIT.
func parseLimits(args []string) (all []rateLimit) {
	for len(args) > 0 {
		b := rateLimit{window: args[0] == "WINDOW", count: parseInt(args[1]), period: time.Duration(parseInt(args[2])) * time.Millisecond}
		if args = args[3:]; !b.window {
			b.burst, args = parseInt(args[0]), args[1:]
		}
		all = append(all, b)
	}
	return all
}

// maxAdmitted returns how many tokens the limit may grant within a duration. A window is unbounded over a full period or more.
func (b rateLimit) maxAdmitted(within time.Duration) int64 {
	switch {
	case !b.window:
		return b.burst + b.count*int64(within)/int64(b.period)
	case within < b.period:
		return b.count
	}
	return int64(forever)
}

// checkRateLimits checks that a key's limits neither admit too many requests nor reject one while there is capacity.
func checkRateLimits(ops []*Op) (violations []string) {
	if len(ops) == 0 {
		return nil
	}
	for _, b := range parseLimits(limitArgsFor(ops[0].Key)) {
		violations = append(violations, b.checkAdmissions(ops)...)
	}
	return append(violations, checkRejections(ops)...)
}

// tokens returns the number of tokens that a limit operation requests.
func (o *Op) tokens() int64 { return parseInt(o.In[0]) }

// admitted reports whether the request was certainly admitted.
func (o *Op) admitted() bool { return o.Name == "limit" && o.Outcome == OK && o.Out[0] != "0" }

// checkAdmissions checks that the limit holds in every interval from the call of one admitted request to the return of another.
func (b rateLimit) checkAdmissions(ops []*Op) (violations []string) {
	for i, first := range ops {
		if !first.admitted() || first.clockUnreliable {
			continue
		}
		for _, last := range ops[i:] {
			within := last.Return - first.Call + clockMargin
			if !last.admitted() || last.clockUnreliable || b.window && within >= b.period {
				continue
			}
			n := int64(0)
			for _, o := range ops[i:] {
				if o.Call > last.Return {
					break
				}
				if o.admitted() && o.Return <= last.Return {
					n += o.tokens()
				}
			}
			if n > b.maxAdmitted(within) {
				return append(violations, fmt.Sprintf("%d tokens were admitted within %v by %+v, up to %s", n, within, b, last))
			}
		}
	}
	return violations
}

// A window may reject requests for 1/windowSlackDivisor of its period longer than necessary.
const windowSlackDivisor = 32

// checkRejections checks that earlier requests explain every rejection.
func checkRejections(ops []*Op) (violations []string) {
	for _, rejected := range ops {
		if rejected.Name != "limit" || rejected.Outcome != OK || rejected.admitted() || rejected.clockUnreliable {
			continue
		}
		justified := false
		for _, b := range parseLimits(rejected.In[1:]) {
			justified = justified || b.justifiesRejection(ops, rejected)
		}
		if !justified {
			violations = append(violations, fmt.Sprintf("%s: rejected despite free capacity", rejected))
		}
	}
	return violations
}

// justifiesRejection reports whether the requests that may have been admitted earlier can have exhausted the limit.
func (b rateLimit) justifiesRejection(ops []*Op, rejected *Op) bool {
	for i, first := range ops {
		if first.Call > rejected.Return {
			break
		}
		if !first.mayBeAdmitted() {
			continue
		}
		since := max(rejected.Call-first.Return-clockMargin, 0)
		if first.Outcome == Unknown {
			since = 0
		}
		if b.window {
			since -= min(since, b.period/windowSlackDivisor)
		}
		n := rejected.tokens()
		for j, o := range ops {
			if o.mayBeAdmitted() && o.Call <= rejected.Return && (j >= i || o.Return >= first.Call || o.Outcome == Unknown) {
				n += o.tokens()
			}
		}
		if n > b.maxAdmitted(since) {
			return true
		}
	}
	return rejected.tokens() > b.maxAdmitted(0)
}

// mayBeAdmitted reports whether the request was admitted or has an unknown outcome.
func (o *Op) mayBeAdmitted() bool { return o.admitted() || o.Name == "limit" && o.Outcome == Unknown }
