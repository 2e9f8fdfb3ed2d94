package timers

import "time"

// Outages measures for how long a loop has found shards without a leader. The zero value has none.
type Outages struct {
	byShard map[uint32]outage
}

// outage holds the first and the last observation.
type outage struct{ since, last time.Time }

// Observe records that a shard is leaderless at now, and reports whether it has been so for less than timeout. The loop has only these
// observations, so a longer gap between two of them starts a new outage.
func (o *Outages) Observe(shard uint32, now time.Time, timeout time.Duration) (isRecent bool) {
	if o.byShard == nil {
		o.byShard = map[uint32]outage{}
	}
	x := o.byShard[shard]
	if now.Sub(x.last) > timeout {
		x.since = now
	}
	x.last = now
	o.byShard[shard] = x
	return now.Sub(x.since) < timeout
}

// End records that a shard has a leader.
func (o *Outages) End(shard uint32) {
	if len(o.byShard) > 0 {
		delete(o.byShard, shard)
	}
}
