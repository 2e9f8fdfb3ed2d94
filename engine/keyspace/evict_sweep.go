package keyspace

// Sweep chooses a share of the stored keys for eviction under an LRU or LFU policy.
//
// Deprecated: Use Hand, which evicts continuously.
type Sweep struct {
	hand      *Hand
	bytesLeft int64
}

// NewSweep plans the eviction of the given share of the stored bytes. It returns nil if the rule is neither LRU nor
// LFU, or if the sample contains no evictable key.
//
// Deprecated: Use NewHand.
func (v *Victims) NewSweep(rule EvictionRule, share float64) (*Sweep, error) {
	if rule.Prefer != LeastRecent && rule.Prefer != LeastFrequent {
		return nil, nil
	}
	v.ks.applyWholeBacklog()
	v.rule, v.pool = rule, nil
	h := v.NewHand()
	if err := h.makePlan(rule, share, false); err != nil || len(h.plan.targets) == 0 {
		return nil, err
	}
	h.plan.fixed = true
	return &Sweep{h, int64(share * h.plan.keyBytes * float64(v.ks.Stored()))}, nil
}

// Next returns up to maxKeys keys to evict, or fewer after a bounded amount of work. The caller evicts them before it
// calls Next again. more is false when the sweep is complete.
func (s *Sweep) Next(maxKeys int) (keys []Key, more bool, err error) {
	if s.bytesLeft <= 0 {
		return nil, false, nil
	}
	c, err := s.hand.Next(s.hand.plan.rule, s.hand.plan.share, s.bytesLeft, maxKeys)
	if s.bytesLeft -= c.Bytes; len(c.Keys) == 0 {
		s.bytesLeft = 0
	}
	return c.Keys, s.bytesLeft > 0, err
}
