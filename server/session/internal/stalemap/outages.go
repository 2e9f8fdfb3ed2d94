package stalemap

import "time"

// outageRetryDelay is how long nothing is forwarded to a shard that has not answered, unless it elects a leader.
const outageRetryDelay = time.Minute

// Outages has the shards in which a forwarded call has timed out without reaching the leader. Further calls would delay the replies
// of healthy shards on their connections in the same way. The zero value has none.
type Outages struct{ byShard map[uint32]outage }

type outage struct {
	term  uint64
	since time.Time
}

// Add stops forwarding to a shard, whose latest known term is given.
func (x *Outages) Add(shard uint32, term uint64, now time.Time) {
	if x.byShard == nil {
		x.byShard = map[uint32]outage{}
	}
	x.byShard[shard] = outage{term: term, since: now}
}

// Has reports whether Lasts can be true for a shard.
func (x *Outages) Has(shard uint32) bool {
	_, found := x.byShard[shard]
	return found
}

// Lasts reports whether a shard's outage continues. It ends with a new term, or after outageRetryDelay unless the leader is down.
func (x *Outages) Lasts(shard uint32, term uint64, now time.Time, leaderIsDown func() bool) bool {
	switch o, found := x.byShard[shard]; {
	case !found || o.term != term:
	case now.Sub(o.since) < outageRetryDelay:
		return true
	case leaderIsDown():
		x.Add(shard, term, now)
		return true
	}
	delete(x.byShard, shard)
	return false
}
