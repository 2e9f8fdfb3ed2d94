package governor

import "time"

const (
	// A disk or a network is trusted again once it has been healthy for minHoldDown. Each resignation multiplies that by four,
	// because it may be healthy only as long as its node does not lead.
	minHoldDown       = 10 * time.Second
	maxResignations   = 4                // that count: 43 minutes
	resignationGap    = 30 * time.Second // within which two count as one
	resignationMemory = 12 * time.Hour

	// ResignationWindow is how soon after another node's resignation a new leader must become slow for the transfer to count as
	// futile: the load is then the cause, and moving it again would not help. The leader backs off until it has been fast for
	// backOffCalm, but at most for backOffLimit. Both double with each futile transfer in a row.
	ResignationWindow = 15 * time.Second
	backOffCalm       = 30 * time.Second
	backOffLimit      = 10 * time.Minute
	maxFutile         = 6 // five hours
)

// Resignation records that a node began to give up leadership. It is zero if the node never did.
type Resignation struct {
	At, Latency time.Duration
	Futile      int // transfers in a row before this one that did not help
}

// Standing is what follows for leadership from the verdicts on one resource: the node's disk, or its links. It keeps
// leadership from moving back and forth.
type Standing struct {
	// Resigns is true if other nodes would lead better.
	Resigns bool
	// HeldDown is true unless the resource has been healthy for long enough to get leadership for the sake of balance.
	HeldDown bool
	// BacksOff is true after a futile transfer to this node. It then gives no leadership away, unless the resource becomes
	// much worse than its predecessor's was.
	BacksOff bool
	Resigned Resignation // the latest

	trustedAt    time.Duration
	resignations int
	backOff      backOff
}

type backOff struct {
	futile          int
	tolerated       time.Duration // latency
	began, lastSlow time.Duration
}

// settle records a resignation if one begins, and updates the hold-down.
func (s *Standing) settle(now, latency time.Duration, begins, healthy bool) {
	if begins {
		if s.resignations == 0 || now-s.Resigned.At > resignationGap {
			s.resignations = min(s.resignations+1, maxResignations)
		}
		s.Resigned = Resignation{At: now, Latency: latency}
		if now-s.backOff.lastSlow < resignationMemory {
			s.Resigned.Futile = s.backOff.futile
		}
	}
	if now-s.Resigned.At > resignationMemory {
		s.resignations = 0
	}
	if !healthy {
		s.trustedAt = now + minHoldDown<<(2*s.resignations)
	}
	s.HeldDown = now < s.trustedAt
}

// updateBackOff begins a back-off if this leader's trouble began soon after one of the other nodes' resignations, and ends it.
// troubledFor is 0 without trouble. Trouble that is older than the resignation has a cause of its own.
func (s *Standing) updateBackOff(now, troubledFor time.Duration, leads bool, others []Resignation) {
	b := &s.backOff
	if s.BacksOff {
		if troubledFor > 0 {
			b.lastSlow = now
		}
		s.BacksOff = now-b.lastSlow < backOffCalm<<(b.futile-1) && now-b.began < backOffLimit<<(b.futile-1)
		return
	}
	if troubledFor == 0 || !leads || s.Resigns {
		return
	}
	for _, r := range others {
		if age := now - r.At; r.Latency > 0 && troubledFor <= age && age < ResignationWindow {
			*b = backOff{futile: min(max(r.Futile, 0), maxFutile-1) + 1, tolerated: slowFactor * r.Latency, began: now, lastSlow: now}
			s.BacksOff = true
		}
	}
}
