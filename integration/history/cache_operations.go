package history

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"
)

// This file has the operations on locks, cached values and rate limits. They have dedicated clients, because they block. A client
// that acquires a lock or a lease continues with a follow-up operation, or sometimes abandons it, which must not block others.

const (
	cacheClients = 6

	// cacheWaitTimeout is how long a client waits for a lock or a value.
	cacheWaitTimeout = 300 * time.Millisecond
	// leaseMillis is how long a lease keeps other clients from building the value.
	leaseMillis = "20000"
	// maxWorkTime limits how long a client holds a lock or builds a value.
	maxWorkTime = 10 * time.Millisecond
)

// nextCacheOp chooses a random operation on a lock, a cached value or a rate limit.
func (w *Workload) nextCacheOp(rng *rand.Rand) *Op {
	kind := []Kind{Lock, Lock, Lock, Cached, Cached, Cached, Cached, RateLimit}[rng.IntN(8)]
	o := &Op{Kind: kind, Key: w.useKey(keySlot{kind, 0})} // one key per kind, so that clients contend
	choose := func(names ...string) { o.Name = names[rng.IntN(len(names))] }
	switch kind {
	case Lock:
		if choose("lock-wait", "lock-wait", "lock-wait", "lock-wait", "lock", "holder"); rng.IntN(40) == 0 {
			o.Name = "break"
		}
		if o.Name == "lock" || o.Name == "lock-wait" {
			o.In = []string{w.uniqueValue(o.Key) + "!", ttlArg(rng.IntN(len(ttlChoices) - 1))}
		}
	case Cached:
		if choose("fetch-wait"); rng.IntN(3) == 0 {
			choose("fetch", "get", "invalidate", "update")
		}
	case RateLimit:
		o.Name = "limit"
		o.In = append([]string{strconv.Itoa(1 + rng.IntN(2))}, limitArgsFor(o.Key)...)
	}
	return o
}

// takeFollowUp returns and clears the operation that follows from the client's last one, or nil if there is none.
func (c *client) takeFollowUp() *Op {
	next := c.followUp
	if c.followUp = nil; next == nil {
		return nil
	}
	return next()
}

// simulateWork sleeps for a random time of up to maxWorkTime.
func (c *client) simulateWork() { time.Sleep(time.Duration(c.rng.Int64N(int64(maxWorkTime)))) }

// randomTTL returns one of the short TTLs, for a lock or a value.
func (c *client) randomTTL() string { return ttlArg(c.rng.IntN(len(ttlChoices) - 1)) }

// sendForArray sends a command, and records an anomaly unless the reply has the given number of elements.
func (c *client) sendForArray(o *Op, elements int, args ...string) result {
	r := c.send(o, args...)
	if r.outcome == OK && len(r.out) != elements {
		c.history.AddAnomaly("%v returned %q", args, r.out)
		return unknown("the reply belongs to another command")
	}
	return r
}

// lockOp returns an operation that sends CACHE.LOCK with the given options. The reply is the token, the TTL and the owner.
func lockOp(wait ...string) func(c *client, o *Op) result {
	return func(c *client, o *Op) result {
		r := c.sendForArray(o, 3, append([]string{"CACHE.LOCK", o.Key, o.In[0], o.In[1]}, wait...)...)
		if r.outcome == OK && r.out[0] != "0" {
			c.followUp = func() *Op { return c.nextHolderOp(o) }
		}
		return r
	}
}

// nextHolderOp chooses what the client does with the lock that o acquired: renew it, release it, or abandon it (nil).
func (c *client) nextHolderOp(o *Op) *Op {
	c.simulateWork()
	switch c.rng.IntN(6) {
	case 0, 1:
		return &Op{Kind: Lock, Key: o.Key, Name: "lock", In: []string{o.In[0], c.randomTTL()}}
	case 2, 3, 4:
		return &Op{Kind: Lock, Key: o.Key, Name: "unlock", In: o.In[:1]}
	}
	return nil
}

// fetchOp returns an operation that sends CACHE.FETCH with the given options. The reply is the state, the value, the token and a
// duration.
func fetchOp(wait ...string) func(c *client, o *Op) result {
	return func(c *client, o *Op) result {
		r := unpadded(c.sendForArray(o, 4, append([]string{"CACHE.FETCH", o.Key, "LEASE", leaseMillis}, wait...)...))
		if r.outcome == OK && r.out[2] != "0" {
			if c.conn == nil { // the connection broke right after the reply
				o.Disconnected = c.disconnectedAt
			} else {
				c.heldLeases = append(c.heldLeases, o)
			}
			c.followUp = func() *Op { return c.nextBuilderOp(o.Key, r.out[2]) }
		}
		return r
	}
}

// nextBuilderOp chooses what the client does with a lease: store the value that it has read from the database, store a negative
// result, report a failure, or disconnect (nil).
func (c *client) nextBuilderOp(key, token string) *Op {
	o := &Op{Kind: Cached, Key: key, Name: "fill", In: []string{token, c.workload.database.read(key), c.randomTTL()}}
	c.simulateWork()
	switch c.rng.IntN(10) {
	case 0:
		c.disconnect()
		return nil
	case 1:
		o.Name, o.In = "give-up", o.In[:1]
	case 2:
		o.Name, o.In = "fill-none", []string{token, ttlArg(0)}
	case 3, 4, 5:
		o.In = append(o.In, c.randomTTL()) // the grace period
	}
	return o
}

// fill sends CACHE.FILL for the operations fill, fill-none and give-up.
func fill(c *client, o *Op) result {
	args := []string{"CACHE.FILL", o.Key, o.In[0]}
	switch o.Name {
	case "give-up":
		args = append(args, "0")
	case "fill-none":
		args = append(args, o.In[1])
	default:
		args = append(args, o.In[2], padded(o.In[1]))
	}
	if len(o.In) > 3 {
		args = append(args, "GRACE", o.In[3])
	}
	r := c.send(o, args...)
	if r.outcome == OK { // otherwise the client may still hold the lease while it builds another value
		c.heldLeases = slices.DeleteFunc(c.heldLeases, func(b *Op) bool { return b.Out[2] == o.In[0] })
	}
	return r
}

// changeRowOp returns an operation that updates a database row, and then deletes the cached value or, with set, overwrites it. The
// row stays locked until the reply. If another client has locked it, the operation becomes a get.
func changeRowOp(set bool) func(c *client, o *Op) result {
	return func(c *client, o *Op) result {
		row := c.workload.database.row(o.Key)
		if !row.changeMu.TryLock() {
			o.Name = "get"
			return get(c, o)
		}
		defer row.changeMu.Unlock()
		value := c.workload.uniqueValue(o.Key)
		row.write(value)
		o.In = []string{value}
		if set {
			return c.send(o, "SET", o.Key, padded(value))
		}
		return c.send(o, "DEL", o.Key)
	}
}

// database is the source of the cached values. It never fails.
type database struct {
	mu   sync.Mutex
	rows map[string]*row
}

// row is one value in the database.
type row struct {
	changeMu sync.Mutex

	mu    sync.Mutex
	value string
}

// row returns the row for key, and creates it if necessary.
func (d *database) row(key string) *row {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.rows == nil {
		d.rows = map[string]*row{}
	}
	if d.rows[key] == nil {
		d.rows[key] = &row{value: initialValue(key)}
	}
	return d.rows[key]
}

// initialValue returns the value of a row that has not been updated.
func initialValue(key string) string { return key + "=first" }

func (d *database) read(key string) string {
	r := d.row(key)
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.value
}

func (r *row) write(value string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.value = value
}

// limitArgs are the CACHE.LIMIT arguments that keys use: a window, a bucket, or both.
var limitArgs = [][]string{
	{"WINDOW", "5", "300"},
	{"BUCKET", "10", "500", "4"},
	{"WINDOW", "12", "1000", "BUCKET", "20", "1000", "6"},
}

// limitArgsFor returns the limits of a key, which depend on its last digit.
func limitArgsFor(key string) []string { return limitArgs[int(key[len(key)-2])%len(limitArgs)] }

// readHolder reads a lock's owner without acquiring the lock.
func readHolder(c *client, o *Op) result {
	return c.sendForArray(o, 3, "CACHE.LOCK", o.Key, "nobody", "0")
}

// consumeLimit requests o.In[0] tokens from a rate limit.
func consumeLimit(c *client, o *Op) result {
	return c.sendForArray(o, 5, append([]string{"CACHE.LIMIT", o.Key}, o.In...)...)
}

// readLimit reads a rate limit's remaining capacity without consuming any.
func readLimit(c *client, o *Op) result {
	o.In = append([]string{"0"}, limitArgsFor(o.Key)...)
	return consumeLimit(c, o)
}
