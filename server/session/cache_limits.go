package session

import (
	"bytes"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// limitRefusals records the keys whose rate limits have recently refused requests on one loop. Only the loop's
// goroutine uses it. Refusals come in floods and must cost no more than a GET, so they are sampled: each sample is
// charged with all refusals since the previous one.
type limitRefusals struct {
	byKey       map[refusedKey]*refusedRequests
	lastSample  time.Duration // time of the last sample
	sinceSample uint64        // refusals since the last sample
}

type refusedKey struct {
	db  int
	key string
}

type refusedRequests struct {
	count uint64
	at    time.Duration
}

const (
	refusalSampleInterval = 100 * time.Microsecond // minimum time between samples
	maxRefusedKeys        = 256                    // per loop
)

// Refused describes a key whose rate limit has refused requests.
type Refused struct {
	DB    int
	Key   string
	Count uint64        // approximate number of refused requests
	Ago   time.Duration // time since the last refusal
}

// isLimitRefusal reports whether a reply of CACHE.LIMIT or CL.THROTTLE refuses tokens. A CACHE.LIMIT for zero tokens is
// only a query.
func isLimitRefusal(desc *command.Command, args [][]byte, reply []byte) bool {
	switch desc.Name {
	case "CACHE.LIMIT":
		return bytes.HasPrefix(reply, []byte("*5\r\n:0\r\n")) && string(args[2]) != "0"
	case "CL.THROTTLE":
		return bytes.HasPrefix(reply, []byte("*5\r\n:1\r\n"))
	}
	return false
}

// record counts a refusal, and charges it to key if a sample is due.
func (r *limitRefusals) record(db int, key []byte, now time.Duration) {
	if r.sinceSample++; now-r.lastSample < refusalSampleInterval {
		return
	}
	if r.byKey == nil {
		r.byKey = map[refusedKey]*refusedRequests{}
	}
	k := refusedKey{db, string(key)}
	x := r.byKey[k]
	if x == nil {
		if len(r.byKey) == maxRefusedKeys {
			r.evictOldest()
		}
		x = &refusedRequests{}
		r.byKey[k] = x
	}
	x.count, x.at = x.count+r.sinceSample, now
	r.lastSample, r.sinceSample = now, 0
}

func (r *limitRefusals) evictOldest() {
	var oldest refusedKey
	at := time.Duration(1<<63 - 1)
	for k, x := range r.byKey {
		if x.at < at {
			oldest, at = k, x.at
		}
	}
	delete(r.byKey, oldest)
}

// Refused returns the keys whose rate limits have recently refused requests on this loop. It must run on the loop.
func (l *Loop) Refused() (list []Refused) {
	now := process.Uptime()
	for k, x := range l.refusals.byKey {
		list = append(list, Refused{k.db, k.key, x.count, now - x.at})
	}
	return list
}
