package history

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"
)

// What a cache offers beside its keys: locks, values that one client builds for all, and limits. Clients of their own work with them, since
// they wait, hold and build for a while. Whoever has got a lock or the right to build a value goes on with that (then); now and then it goes away
// instead, and nobody may wait for it.

const (
	cacheClients = 6

	// cachePatience is how long a client waits for a lock or a value.
	cachePatience = 300 * time.Millisecond
	// leaseTime is for how many milliseconds others are kept from building a value that nobody stores.
	leaseTime = "20000"
	// longestWork bounds how long a lock is held, and how long a value takes to build.
	longestWork = 10 * time.Millisecond
)

// nextCached chooses an operation on a lock, a value or a limit.
func (w *Workload) nextCached(rng *rand.Rand) *Op {
	kind := []Kind{Lock, Lock, Lock, Cached, Cached, Cached, Cached, RateLimit}[rng.IntN(8)]
	o := &Op{Kind: kind, Key: w.key(place{kind, 0})} // one at a time, so that clients meet
	choose := func(names ...string) { o.Name = names[rng.IntN(len(names))] }
	switch kind {
	case Lock:
		if choose("lock-wait", "lock-wait", "lock-wait", "lock-wait", "lock", "holder"); rng.IntN(40) == 0 {
			o.Name = "break"
		}
		if o.Name == "lock" || o.Name == "lock-wait" {
			o.In = []string{w.value(o.Key) + "!", timeToLive(rng.IntN(len(timesToLive) - 1))}
		}
	case Cached:
		if choose("fetch-wait"); rng.IntN(3) == 0 {
			choose("fetch", "get", "invalidate", "update")
		}
	case RateLimit:
		o.Name = "limit"
		o.In = append([]string{strconv.Itoa(1 + rng.IntN(2))}, limitsOf(o.Key)...)
	}
	return o
}

// follow is what follows from the client's last operation; nil: nothing does.
func (c *client) follow() *Op {
	then := c.then
	if c.then = nil; then == nil {
		return nil
	}
	return then()
}

// work lets as much time pass as something may take.
func (c *client) work() { time.Sleep(time.Duration(c.rng.Int64N(int64(longestWork)))) }

// ends draws for how long a lock or a value lasts.
func (c *client) ends() string { return timeToLive(c.rng.IntN(len(timesToLive) - 1)) }

// array sends a command whose reply has so many elements.
func (c *client) array(o *Op, elements int, args ...string) result {
	r := c.single(o, args...)
	if r.outcome == OK && len(r.out) != elements {
		c.history.AddAnomaly("%v was answered %q", args, r.out)
		return unknown("a reply to something else")
	}
	return r
}

// lockFor is CACHE.LOCK of an owner. Its reply is the token, for how long the lock is taken, and by whom.
func lockFor(wait ...string) func(c *client, o *Op) result {
	return func(c *client, o *Op) result {
		r := c.array(o, 3, append([]string{"CACHE.LOCK", o.Key, o.In[0], o.In[1]}, wait...)...)
		if r.outcome == OK && r.out[0] != "0" {
			c.then = func() *Op { return c.holds(o) }
		}
		return r
	}
}

// holds is what a client does that has the lock: it keeps it for longer, gives it back, or is never heard of again.
func (c *client) holds(o *Op) *Op {
	c.work()
	switch c.rng.IntN(6) {
	case 0, 1:
		return &Op{Kind: Lock, Key: o.Key, Name: "lock", In: []string{o.In[0], c.ends()}}
	case 2, 3, 4:
		return &Op{Kind: Lock, Key: o.Key, Name: "unlock", In: o.In[:1]}
	}
	return nil
}

// fetch is CACHE.FETCH. Its reply is the state, the value, the token, and a time.
func fetch(wait ...string) func(c *client, o *Op) result {
	return func(c *client, o *Op) result {
		r := unpadded(c.array(o, 4, append([]string{"CACHE.FETCH", o.Key, "LEASE", leaseTime}, wait...)...))
		if r.outcome == OK && r.out[2] != "0" {
			if c.conn == nil { // it has broken right after the reply
				o.Disconnected = c.left
			} else {
				c.building = append(c.building, o)
			}
			c.then = func() *Op { return c.builds(o.Key, r.out[2]) }
		}
		return r
	}
}

// builds is what a client does that has the right to build a value: it stores what the data base had a moment ago, or that there is nothing;
// it fails; or it dies.
func (c *client) builds(key, token string) *Op {
	o := &Op{Kind: Cached, Key: key, Name: "fill", In: []string{token, c.workload.rows.read(key), c.ends()}}
	c.work()
	switch c.rng.IntN(10) {
	case 0:
		c.leave()
		return nil
	case 1:
		o.Name, o.In = "give-up", o.In[:1]
	case 2:
		o.Name, o.In = "fill-none", []string{token, timeToLive(0)}
	case 3, 4, 5:
		o.In = append(o.In, c.ends()) // and so long it may be served when it is stale
	}
	return o
}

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
	r := c.single(o, args...)
	if r.outcome == OK { // else the right may be there still, while the client builds something else
		c.building = slices.DeleteFunc(c.building, func(b *Op) bool { return b.Out[2] == o.In[0] })
	}
	return r
}

// change changes the data base, and then says so: by a DEL, or by a SET of what it has now. Who changes a row has it for itself until then.
func change(set bool) func(c *client, o *Op) result {
	return func(c *client, o *Op) result {
		row := c.workload.rows.row(o.Key)
		if !row.changing.TryLock() {
			o.Name = "get"
			return get(c, o)
		}
		defer row.changing.Unlock()
		value := c.workload.value(o.Key)
		row.write(value)
		o.In = []string{value}
		if set {
			return c.single(o, "SET", o.Key, padded(value))
		}
		return c.single(o, "DEL", o.Key)
	}
}

// rows is the data base that values are built from. It never fails.
type rows struct {
	mu   sync.Mutex
	rows map[string]*row
}

type row struct {
	changing sync.Mutex

	mu    sync.Mutex
	value string
}

func (d *rows) row(key string) *row {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.rows == nil {
		d.rows = map[string]*row{}
	}
	if d.rows[key] == nil {
		d.rows[key] = &row{value: first(key)}
	}
	return d.rows[key]
}

// first is what a row holds before it is changed.
func first(key string) string { return key + "=first" }

func (d *rows) read(key string) string {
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

// limits are those that keys have: one, or two that count together.
var limits = [][]string{
	{"WINDOW", "5", "300"},
	{"BUCKET", "10", "500", "4"},
	{"WINDOW", "12", "1000", "BUCKET", "20", "1000", "6"},
}

func limitsOf(key string) []string { return limits[int(key[len(key)-2])%len(limits)] }

func holder(c *client, o *Op) result { return c.array(o, 3, "CACHE.LOCK", o.Key, "nobody", "0") }

func limit(c *client, o *Op) result {
	return c.array(o, 5, append([]string{"CACHE.LIMIT", o.Key}, o.In...)...)
}

// remaining asks what a limit has left, and takes nothing.
func remaining(c *client, o *Op) result {
	o.In = append([]string{"0"}, limitsOf(o.Key)...)
	return limit(c, o)
}
