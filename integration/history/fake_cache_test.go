package history

import (
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/integration/nodes"
)

// fakeCache is the fake's state for locks, cached values and rate limits. Waits time out immediately.
type fakeCache struct {
	client    *fakeConn // the connection of the current command
	lastToken int
	locks     map[string]int // the last token of each lock, kept after its release
	leases    map[string]fakeLease
	admitted  map[string][]time.Time // by key, when each token was granted
}

type fakeLease struct {
	token int
	owner *fakeConn
}

// abandonedLease is a lease that is never filled or released.
var abandonedLease = fakeLease{token: -1}

// releaseLeasesLocked releases the leases of a closed connection.
func (f *fake) releaseLeasesLocked(c *fakeConn) {
	for key, b := range f.mu.cache.leases {
		if b.owner != c {
			continue
		}
		if delete(f.mu.cache.leases, key); f.triggerFlawLocked("keeps leases of closed connections", 1) {
			f.mu.cache.leases[key] = abandonedLease
		}
	}
}

func nilReply() nodes.Reply { return nodes.Reply{Kind: '$', Nil: true} }

func bulkReply(text string) nodes.Reply { return nodes.Reply{Kind: '$', Text: text} }

func arrayReply(all ...nodes.Reply) nodes.Reply { return nodes.Reply{Kind: '*', Elements: all} }

// cacheLocked executes INFO, DELIFEQ and the CACHE commands. For SET and DEL it only revokes the key's lease, and reports the
// command as not handled.
func (f *fake) cacheLocked(args []string) (reply nodes.Reply, handled bool) {
	x := &f.mu.cache
	if x.locks == nil {
		x.locks, x.leases, x.admitted = map[string]int{}, map[string]fakeLease{}, map[string][]time.Time{}
	}
	key := args[1]
	f.expireLocked(key)
	held := ""
	if value := f.mu.data[key]; len(value) > 0 {
		held = value[0]
	}
	switch args[0] {
	case "INFO":
		return bulkReply("# Larder\r\nshard1:state=leader,term=1,applied_index=1,checkpoint_index=0\r\n"), true
	case "SET", "DEL":
		if b, present := x.leases[key]; present && b != abandonedLease && !f.triggerFlawLocked("fills outdated values", 1) {
			delete(x.leases, key)
		}
	case "DELIFEQ":
		if held != args[2] {
			return intReply(0), true
		}
		return f.doLocked([]string{"DEL", key}), true
	case "CACHE.LOCK":
		return f.lockLocked(key, held, args), true
	case "CACHE.FETCH":
		return f.fetchLocked(key, held), true
	case "CACHE.FILL":
		b, present := x.leases[key]
		if !present || strconv.Itoa(b.token) != args[2] {
			return intReply(0), true
		}
		if len(args) > 4 {
			f.doLocked([]string{"SET", key, args[4], "PX", args[3]})
		}
		delete(x.leases, key)
		return intReply(1), true
	case "CACHE.LIMIT":
		return f.limitLocked(key, args), true
	}
	return reply, false
}

func (f *fake) lockLocked(key, held string, args []string) nodes.Reply {
	x, owner := &f.mu.cache, args[2]
	if args[3] == "0" || held != "" && held != owner && !f.triggerFlawLocked("grants a lock twice", 5) {
		if held == "" {
			return arrayReply(intReply(0), intReply(0), nilReply())
		}
		return arrayReply(intReply(0), intReply(1), bulkReply(held))
	}
	if held != owner {
		x.lastToken++
		x.locks[key] = x.lastToken
	}
	token := x.locks[key]
	if token > 3 && f.triggerFlawLocked("reuses old lock tokens", 10) {
		token -= 3
	}
	f.doLocked([]string{"SET", key, owner, "PX", args[3]})
	return arrayReply(intReply(token), intReply(1), bulkReply(owner))
}

func (f *fake) fetchLocked(key, held string) nodes.Reply {
	x := &f.mu.cache
	if held != "" {
		return arrayReply(statusReply(stateFresh), bulkReply(held), intReply(0), intReply(-1))
	}
	token := 0
	if _, present := x.leases[key]; !present || f.triggerFlawLocked("grants a lease twice", 2) {
		x.lastToken++
		token = x.lastToken
		x.leases[key] = fakeLease{token, x.client}
	}
	return arrayReply(statusReply(stateMissing), nilReply(), intReply(token), intReply(0))
}

// limitLocked executes CACHE.LIMIT, based on the time at which each token was granted.
func (f *fake) limitLocked(key string, args []string) nodes.Reply {
	x, n, now := &f.mu.cache, int(parseInt(args[2])), time.Now()
	granted := true
	for _, b := range parseLimits(args[3:]) {
		granted = granted && b.capacity(x.admitted[key], now) >= float64(n)
	}
	if n > 0 && !granted {
		granted = f.triggerFlawLocked("exceeds rate limits", 2)
	} else if granted && len(x.admitted[key]) < 2 && f.triggerFlawLocked("rejects requests within rate limits", 2) {
		granted = false
	}
	if !granted {
		n = 0
	}
	for range n {
		x.admitted[key] = append(x.admitted[key], now)
	}
	return arrayReply(intReply(n), intReply(0), intReply(0), intReply(0), intReply(1))
}

// capacity returns the number of tokens available now, given the times of earlier grants.
func (b rateLimit) capacity(admitted []time.Time, now time.Time) float64 {
	if b.window {
		left := b.count
		for _, at := range admitted {
			if now.Sub(at) < b.period {
				left--
			}
		}
		return float64(left)
	}
	level, since := float64(b.burst), time.Time{}
	for _, at := range append(slices.Clone(admitted), now) {
		level = min(level+float64(at.Sub(since))*float64(b.count)/float64(b.period), float64(b.burst)) - 1
		since = at
	}
	return level + 1
}
