package reads

import "time"

// penalty suspends a replica that keeps causing delays. One stall does not suffice, but several in a row do, and so do
// small delays in more than a quarter of all cases. The suspension doubles while the delays persist.
type penalty struct {
	debt   time.Duration
	until  time.Duration
	length time.Duration // of the last suspension
}

const (
	minCharge, maxCharge = 6 * time.Millisecond, 40 * time.Millisecond // for one delay
	punctualCredit       = 2 * time.Millisecond
	maxDebt              = 4 * maxCharge
	minSuspension        = time.Second
	maxSuspension        = 32 * time.Second
)

func (p *penalty) isSuspended(now time.Duration) bool { return now < p.until }

// note records by how much the replica was late. The delay is zero or negative if it was punctual.
func (p *penalty) note(now, delay time.Duration) {
	switch {
	case p.isSuspended(now):
	case delay <= 0:
		if p.debt = max(p.debt-punctualCredit, 0); p.debt == 0 {
			p.length = 0
		}
	default:
		if p.debt += min(max(delay, minCharge), maxCharge); p.debt >= maxDebt {
			p.length = min(max(2*p.length, minSuspension), maxSuspension)
			p.until, p.debt = now+p.length, maxDebt-maxCharge // the next trial is short
		}
	}
}
