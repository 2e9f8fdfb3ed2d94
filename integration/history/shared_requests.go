package history

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/integration/nodes"
)

// Every key of the shared connections has a version that only grows, and that the replies to its reads and writes reveal:
//
//	a, b     counters
//	hash     the value of a field; another field is too long for the compact encoding
//	zset     the highest score, above those of many other members
//	list     the number of elements before listPadding long ones and a last marker, which takes a long search to find
//	stream   the sequence number of the last entry
//	lock:…   1 while it exists, and 2 after its deletion or expiry; each lock has a new name

const (
	channelName = "channel"
	listPadding = 300

	createKeysScript = `if redis.call('EXISTS', KEYS[1]) == 1 then return 0 end
for i = 1, ARGV[1] do
  redis.call('RPUSH', KEYS[5], string.rep('x', 1000))
  redis.call('ZADD', KEYS[4], -i, i)
end
redis.call('RPUSH', KEYS[5], 'marker')
redis.call('ZADD', KEYS[4], 0, 'top')
redis.call('HSET', KEYS[3], 'n', 0, 'cart', string.rep('x', 300))
return redis.call('MSET', KEYS[1], 0, KEYS[2], 0)`
	getScript       = `return redis.call('GET', KEYS[1])`
	incrementScript = `return redis.call('INCR', KEYS[1])`
	publishScript   = `redis.call('PUBLISH', ARGV[1], ARGV[2]) return redis.call('INCR', KEYS[1])`
)

var versionedKeys = []string{"a", "b", "hash", "zset", "list", "stream"}

// step is a command, on its own or in a transaction.
type step struct {
	args       []string
	increments string // the key whose version it raises, if any
	message    string // that it publishes, if any
	logged     bool   // its transaction has a log entry even without a write
	splits     bool   // its key is in another slot, so its transaction may be split
	// observe interprets a reply other than an error. It may be nil, or return an observation without a key.
	observe func(nodes.Reply) (observation, error)
}

// sharedLock is a key that is created once, and then deleted or left to expire.
type sharedLock struct {
	key     string
	expires bool
	created atomic.Bool // its creation was acknowledged
}

// requestKind is a way to choose a client's next requests.
type requestKind struct {
	name      string
	weight    int
	writes    bool
	layouts   []Layout // that allow it; nil for all
	readsLong bool
	// steps returns commands that are sent one after another, or as one transaction.
	steps       func(*sharedClient) []step
	transaction bool
}

func (k requestKind) suits(l Layout) bool { return k.layouts == nil || slices.Contains(k.layouts, l) }

func single(create func(*sharedClient) step) func(*sharedClient) []step {
	return func(c *sharedClient) []step { return []step{create(c)} }
}

var requestKinds = []requestKind{
	{name: "quick read", weight: 24, steps: single(func(c *sharedClient) step { return c.quickRead(c.randomKey()) })},
	{name: "long read", weight: 4, readsLong: true, steps: single((*sharedClient).longRead)},
	{name: "script that reads", weight: 2, steps: single((*sharedClient).scriptedRead)},
	{name: "transaction that reads", weight: 4, transaction: true, steps: (*sharedClient).readSomeKeys},
	{name: "read of a lock", weight: 8, steps: single((*sharedClient).readLock)},
	{name: "listing of a lock", weight: 2, layouts: []Layout{OneShard}, steps: single((*sharedClient).listLock)},
	{name: "fetch", weight: 3, steps: single((*sharedClient).fetch)},
	{name: "read after WATCH", weight: 1, steps: (*sharedClient).readAfterWatch},

	{name: "write", weight: 24, writes: true, steps: single(func(c *sharedClient) step { return c.increment(c.randomKey()) })},
	{name: "script that writes", weight: 2, writes: true, steps: single((*sharedClient).scriptedWrite)},
	{name: "heavy write", weight: 1, writes: true, steps: single((*sharedClient).heavyWrite)},
	{name: "write that changes nothing", weight: 6, writes: true, steps: single((*sharedClient).unchangingWrite)},
	{name: "transaction", weight: 4, writes: true, transaction: true, steps: (*sharedClient).readAndWrite},
	{name: "new lock", weight: 3, writes: true, steps: (*sharedClient).replaceLock},
	{name: "read and unlock", weight: 2, writes: true, steps: (*sharedClient).readAndUnlock},
	{name: "voided lease", weight: 1, writes: true, steps: (*sharedClient).fetchAndInvalidate},
	{name: "WAIT", weight: 1, writes: true, steps: single((*sharedClient).wait)},
	{name: "long read and write", weight: 2, writes: true, readsLong: true, steps: (*sharedClient).longReadAndWrite},
	{name: "message", weight: 2, writes: true, steps: single((*sharedClient).publish)},
	{name: "script with a message", weight: 2, writes: true, steps: single((*sharedClient).scriptedPublish)},
	{name: "transaction with a message", weight: 3, writes: true, transaction: true, steps: (*sharedClient).writeAndPublish},
	{name: "transaction with only a message", weight: 1, writes: true, transaction: true, steps: single((*sharedClient).publish)},
	{name: "transaction that reads and publishes", weight: 1, writes: true, transaction: true, steps: (*sharedClient).readAndPublish},
	{name: "split transaction", weight: 8, writes: true, layouts: []Layout{SpreadDatabase}, transaction: true, steps: (*sharedClient).useTwoSlots},
}

// nextRequests chooses a kind that suits the client, and returns its requests.
func (c *sharedClient) nextRequests() (requests []*request) {
	var chosen requestKind
	total := 0
	for _, kind := range requestKinds {
		if kind.writes && c.readOnly || !kind.suits(c.Layout) {
			continue
		}
		weight := kind.weight
		if kind.readsLong && c.Deep {
			weight *= deepFactor
		}
		total += weight
		if c.rng.IntN(total) < weight {
			chosen = kind
		}
	}
	if chosen.transaction {
		return []*request{c.newTransaction(chosen.name, chosen.steps(c))}
	}
	for _, s := range chosen.steps(c) {
		requests = append(requests, c.newRequest(chosen.name, s))
	}
	return requests
}

func (c *sharedClient) newRequest(name string, steps ...step) *request {
	c.sent++
	return &request{name: name, steps: steps, node: c.node, conn: c.connID, position: c.sent, outcome: Unknown}
}

func (c *sharedClient) newTransaction(name string, steps []step) *request {
	r := c.newRequest(name, steps...)
	r.isTransaction = true
	return r
}

func (s *SharedConnections) key(name string) string { return s.Prefix + "{s}" + name }

// uniqueName returns a name that identifies the client's next request.
func (c *sharedClient) uniqueName() string { return fmt.Sprint(c.connID, ".", c.sent+1) }

func (c *sharedClient) randomKey() string { return versionedKeys[c.rng.IntN(len(versionedKeys))] }

func (c *sharedClient) randomCounter() string { return versionedKeys[c.rng.IntN(2)] }

// distinctKeys returns two or three of versionedKeys.
func (c *sharedClient) distinctKeys() (names []string) {
	for _, i := range c.rng.Perm(len(versionedKeys))[:2+c.rng.IntN(2)] {
		names = append(names, versionedKeys[i])
	}
	return names
}

func (c *sharedClient) oneOf(steps ...step) step { return steps[c.rng.IntN(len(steps))] }

// decoder returns the version that a reply reveals.
type decoder func(nodes.Reply) (int, error)

func reading(name string, version decoder, args ...string) step {
	return step{args: args, observe: func(reply nodes.Reply) (observation, error) {
		v, err := version(reply)
		return observation{key: name, version: v}, err
	}}
}

func writing(name string, version decoder, args ...string) step {
	return step{args: args, increments: name, observe: func(reply nodes.Reply) (observation, error) {
		v, err := version(reply)
		return observation{key: name, version: v, wrote: true}, err
	}}
}

func number(reply nodes.Reply) (int, error) { return strconv.Atoi(reply.Text) }

// numberAfter decodes the element that follows a label.
func numberAfter(label string) decoder {
	return func(reply nodes.Reply) (int, error) {
		words := flatten(reply)
		if i := slices.Index(words, label); i >= 0 && i+1 < len(words) {
			return strconv.Atoi(words[i+1])
		}
		return 0, fmt.Errorf("%s is missing", label)
	}
}

// lastSequence decodes the highest of the stream IDs in a reply.
func lastSequence(reply nodes.Reply) (last int, _ error) {
	for _, word := range flatten(reply) {
		if sequence, isID := strings.CutPrefix(word, "0-"); isID {
			last = max(last, int(parseInt(sequence)))
		}
	}
	return last, nil
}

func markerIndex(reply nodes.Reply) (int, error) {
	index, err := number(reply)
	return index - listPadding, err
}

func dumpedNumber(reply nodes.Reply) (int, error) {
	object, err := rdb.ParseDump([]byte(reply.Text))
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(string(object.String))
}

func (c *sharedClient) createKeys() step {
	keys := []string{c.key("a"), c.key("b"), c.key("hash"), c.key("zset"), c.key("list")}
	return step{args: append([]string{"EVAL", createKeysScript}, scriptArgs(keys, strconv.Itoa(listPadding))...)}
}

func (c *sharedClient) increment(name string) step {
	key := c.key(name)
	switch name {
	case "hash":
		return writing(name, number, "HINCRBY", key, "n", "1")
	case "zset":
		return writing(name, number, "ZINCRBY", key, "1", "top")
	case "stream":
		return writing(name, lastSequence, "XADD", key, "MAXLEN", "20", "0-*", "field", "value")
	case "list":
		return writing(name, func(reply nodes.Reply) (int, error) {
			length, err := number(reply)
			c.pushed.Store(int64(length - listPadding - 1))
			return length - listPadding - 1, err
		}, "LPUSH", key, "element")
	}
	return writing(name, number, "INCR", key)
}

// quickRead reads a counter, or a small part of a collection.
func (c *sharedClient) quickRead(name string) step {
	key := c.key(name)
	switch name {
	case "hash":
		return reading(name, numberAfter("n"), "HGETALL", key)
	case "zset":
		return reading(name, numberAfter("top"), "ZREVRANGE", key, "0", "9", "WITHSCORES")
	case "stream":
		return c.oneOf(reading(name, lastSequence, "XRANGE", key, "-", "+"), reading(name, lastSequence, "XREVRANGE", key, "+", "-", "COUNT", "1"))
	case "list":
		return c.readListFrom(int(c.pushed.Load()) + listPadding)
	}
	return reading(name, number, "GET", key)
}

// readListFrom reads the end of the list.
func (c *sharedClient) readListFrom(start int) step {
	return reading("list", func(reply nodes.Reply) (int, error) {
		return start + len(reply.Elements) - listPadding - 1, nil
	}, "LRANGE", c.key("list"), strconv.Itoa(start), "-1")
}

// longReadAndWrite lets a write overtake the reply to a long read, which then cannot be repeated.
func (c *sharedClient) longReadAndWrite() []step {
	steps := []step{
		c.oneOf(c.readListFrom(0), c.longRead(), c.longRead(), c.scriptedRead()),
		c.oneOf(c.increment("list"), c.scriptedPublish()),
	}
	if c.rng.IntN(4) == 0 {
		steps = append(steps, c.wait())
	}
	return steps
}

// waitForReplica has no timeout, so it must count a replica.
var waitForReplica = []string{"WAIT", "1", "0"}

func (c *sharedClient) wait() step {
	if c.Layout == OneShard && c.System.NodeCount() >= 3 {
		return step{args: waitForReplica}
	}
	return step{args: []string{"WAIT", "1", "10"}}
}

// longRead returns a read that takes much work, or whose command counts as long whatever its key holds.
func (c *sharedClient) longRead() step {
	if c.rng.IntN(20) == 0 { // its reply is also long
		return c.readListFrom(0)
	}
	counter := c.randomCounter()
	return c.oneOf(
		reading("list", markerIndex, "LPOS", c.key("list"), "marker"),
		reading(counter, dumpedNumber, "DUMP", c.key(counter)),
		reading("zset", numberAfter("top"), "ZUNION", "1", c.key("zset"), "WITHSCORES"),
	)
}

func (c *sharedClient) scriptedRead() step {
	name := c.randomCounter()
	return reading(name, number, "EVAL_RO", getScript, "1", c.key(name))
}

func (c *sharedClient) scriptedWrite() step {
	name := c.randomCounter()
	return writing(name, number, "EVAL", incrementScript, "1", c.key(name))
}

// heavyWrite has so many arguments that the server treats its connection as heavy, and delays the requests behind it.
func (c *sharedClient) heavyWrite() step {
	s := c.scriptedWrite()
	s.args = append(s.args, make([]string, 10_000)...)
	return s
}

func (c *sharedClient) unchangingWrite() step {
	name := c.randomCounter()
	return c.oneOf(
		reading(name, number, "SET", c.key(name), "0", "NX", "GET"),
		reading(name, number, "EVAL", getScript, "1", c.key(name)),
		step{args: []string{"DEL", c.key("missing")}},
	)
}

func (c *sharedClient) readSomeKeys() (steps []step) {
	for _, name := range c.distinctKeys() {
		steps = append(steps, c.quickRead(name))
	}
	if c.rng.IntN(4) == 0 {
		steps = append(steps, c.longRead())
	}
	return steps
}

func (c *sharedClient) readAllKeys() *request {
	var steps []step
	for _, name := range versionedKeys {
		steps = append(steps, c.quickRead(name))
	}
	return c.newTransaction("final read", steps)
}

func (c *sharedClient) readAndWrite() (steps []step) {
	for _, name := range c.distinctKeys() {
		steps = append(steps, c.oneOf(c.quickRead(name), c.increment(name)))
	}
	return steps
}

// readAfterWatch leaves a reader's connection watching until its next transaction, so that a follower forwards its reads.
func (c *sharedClient) readAfterWatch() []step {
	steps := []step{{args: []string{"WATCH", c.key("missing")}}, c.quickRead(c.randomKey())}
	if !c.readOnly {
		steps = append(steps, step{args: []string{"UNWATCH"}})
	}
	return steps
}

func (c *sharedClient) publish() step {
	return step{args: []string{"PUBLISH", c.key(channelName), c.uniqueName()}, message: c.uniqueName()}
}

func (c *sharedClient) scriptedPublish() step {
	name := c.randomCounter()
	s := writing(name, number, "EVAL", publishScript, "1", c.key(name), c.key(channelName), c.uniqueName())
	s.message = c.uniqueName()
	return s
}

func (c *sharedClient) writeAndPublish() []step {
	steps := []step{c.increment(c.randomKey()), c.publish()}
	if c.rng.IntN(4) == 0 {
		slices.Reverse(steps)
	}
	return steps
}

func (c *sharedClient) readAndPublish() []step {
	message := c.publish()
	message.logged = true
	return []step{c.quickRead(c.randomKey()), message}
}

// useTwoSlots returns a transaction whose parts have different effects. The key in the second slot is not observed, because the
// shards have no common order.
func (c *sharedClient) useTwoSlots() []step {
	key := c.Prefix + "{a}other"
	read := step{args: []string{"GET", key}, splits: true}
	write := step{args: []string{"SET", key, c.uniqueName()}, splits: true}
	switch c.rng.IntN(4) {
	case 0:
		return []step{c.increment(c.randomKey()), c.oneOf(read, write)}
	case 1:
		return []step{c.quickRead(c.randomKey()), write, c.publish()}
	}
	return []step{c.quickRead(c.randomKey()), write}
}

// observe interprets a reply that shows whether a lock exists. Unless its creation was acknowledged, a missing lock may never
// have existed.
func (l *sharedLock) observe(exists bool) observation {
	switch {
	case exists:
		return observation{key: l.key, version: 1}
	case l.created.Load():
		return observation{key: l.key, version: 2}
	}
	return observation{}
}

func (l *sharedLock) reading(exists func(nodes.Reply) bool, args ...string) step {
	return step{args: args, observe: func(reply nodes.Reply) (observation, error) { return l.observe(exists(reply)), nil }}
}

func (l *sharedLock) deleting() step {
	return step{args: []string{"DEL", l.key}, observe: func(reply nodes.Reply) (observation, error) {
		if reply.Text == "1" {
			return observation{key: l.key, version: 2, wrote: true}, nil
		}
		return l.observe(false), nil
	}}
}

// chooseLock returns a lock whose creation has been acknowledged, or precedes the client's next request on its connection.
// At first, it returns a lock that is never created.
func (c *sharedClient) chooseLock() *sharedLock {
	if c.ownLock != nil && c.rng.IntN(2) == 0 {
		return c.ownLock
	}
	if l := c.currentLock.Load(); l != nil {
		return l
	}
	return &sharedLock{key: c.key("missing")}
}

// replaceLock deletes the client's last lock and creates another. Half of the locks expire, within a burst or soon after it.
func (c *sharedClient) replaceLock() (steps []step) {
	if c.ownLock != nil && !c.ownLock.expires {
		steps = append(steps, c.ownLock.deleting())
	}
	l := &sharedLock{key: c.key("lock:" + c.uniqueName()), expires: c.rng.IntN(2) == 0}
	c.ownLock = l
	args := []string{"SET", l.key, "holder"}
	if l.expires {
		ttls := []int64{1, 3, 10, c.Interval.Milliseconds()}
		args = append(args, "PX", strconv.FormatInt(ttls[c.rng.IntN(len(ttls))], 10))
	}
	return append(steps, step{args: args, observe: func(nodes.Reply) (observation, error) {
		l.created.Store(true)
		c.currentLock.Store(l)
		return observation{key: l.key, version: 1, wrote: true}, nil
	}})
}

func (c *sharedClient) readAndUnlock() []step {
	return []step{c.oneOf(c.quickRead(c.randomKey()), c.longRead()), c.chooseLock().deleting()}
}

func (c *sharedClient) readLock() step {
	l := c.chooseLock()
	return l.reading(func(reply nodes.Reply) bool { return !reply.Nil }, []string{"GET", "GET", "DUMP"}[c.rng.IntN(3)], l.key)
}

// listLock looks for a lock with KEYS or SCAN.
func (c *sharedClient) listLock() step {
	l := c.chooseLock()
	listed := func(reply nodes.Reply) bool { return slices.Contains(flatten(reply), l.key) }
	s := c.oneOf(l.reading(listed, "KEYS", l.key), step{
		args: []string{"SCAN", "0", "MATCH", l.key, "COUNT", "1000000"},
		observe: func(reply nodes.Reply) (observation, error) {
			if !listed(reply) && flatten(reply)[0] != "0" { // the scan is incomplete
				return observation{}, nil
			}
			return l.observe(listed(reply)), nil
		},
	})
	if l.expires { // a listing omits an expired key without deleting it, so a leader with an earlier clock can still return it
		s.observe = nil
	}
	return s
}

// fetch reads a counter or a lock with CACHE.FETCH, without a lease.
func (c *sharedClient) fetch() step {
	name, l := c.randomCounter(), c.chooseLock()
	return c.oneOf(
		reading(name, numberAfter("fresh"), "CACHE.FETCH", c.key(name)),
		l.reading(func(reply nodes.Reply) bool { return slices.Contains(flatten(reply), "holder") }, "CACHE.FETCH", l.key, "LEASE", "0"),
	)
}

// fetchAndInvalidate asks for the lease of a missing key, and deletes the key. The next burst tries to use the lease.
func (c *sharedClient) fetchAndInvalidate() []step {
	key, token := c.key("cached:"+c.uniqueName()), "0"
	refused := func(reply nodes.Reply) (observation, error) {
		if reply.Text != "0" {
			return observation{}, errors.New("the DEL behind its CACHE.FETCH has not voided the lease")
		}
		return observation{}, nil
	}
	return []step{
		{args: []string{"CACHE.FETCH", key, "LEASE", "2000"}, observe: func(reply nodes.Reply) (observation, error) {
			if len(reply.Elements) != 4 || !reply.Elements[1].Nil {
				return observation{}, errors.New("want a miss")
			}
			token = reply.Elements[2].Text
			return observation{}, nil
		}},
		{args: []string{"DEL", key}, observe: func(nodes.Reply) (observation, error) {
			if token != "0" {
				fill := step{args: []string{"CACHE.FILL", key, token, "10", "outdated"}, observe: refused}
				c.followUps = append(c.followUps, &request{name: "late fill", steps: []step{fill}})
			}
			return observation{}, nil
		}},
	}
}
