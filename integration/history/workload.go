package history

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"
)

// Workload runs many clients on few keys. Each key is replaced after a fixed number of operations, so that its history stays small
// enough to check and unknown outcomes do not accumulate.
type Workload struct {
	System  System
	History *History
	Clients int
	// Readers is the number of read-only clients. They expose stale reads from a deposed leader, on which other clients soon block
	// in a write.
	Readers int
	Seed    uint64
	// Prefix is part of every key name, so that consecutive runs can share a system.
	Prefix string
	// Timeout is how long a client waits for a reply.
	Timeout time.Duration
	// Pause is a client's mean delay between operations. It may be 0.
	Pause time.Duration
	// Documents adds the client of documents.go, and Indexed a search index over its keys.
	Documents, Indexed bool
	// Redeliver, unless it is "", is the value of REDELIVER that Setup gives database 0. It determines the kind of the queues.
	Redeliver string

	mu struct {
		sync.Mutex
		slots      map[keySlot]*slotState
		keyCount   int
		valueCount int
		keys       []usedKey
	}
	documents *documentClient // nil without Documents
	acked     counter
	database  database // the source of cached values
}

// keySlot identifies one of the keys of a kind that are in use at the same time. It is unrelated to hash slots.
type keySlot struct {
	kind  Kind
	index int
}

// slotState is the current key of a keySlot.
type slotState struct {
	key     string
	opsLeft int
}

type usedKey struct {
	kind Kind
	key  string
}

const (
	activeKeysPerKind = 3
	opsPerKey         = 200 // after which a key is replaced

	// One in largeWriteOneIn pushes and set additions has largeWriteElements elements. Two such writes make a collection too large
	// to be stored in one record.
	largeWriteOneIn    = 80
	largeWriteElements = 150
)

// counter is a count that is safe for concurrent use.
type counter struct {
	mu sync.Mutex
	n  int
}

func (c *counter) add() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.n++
}

// Acknowledged returns the number of successful operations of the w.Clients main clients.
func (w *Workload) Acknowledged() int {
	w.acked.mu.Lock()
	defer w.acked.mu.Unlock()
	return w.acked.n
}

// Run runs all clients until stop is closed.
func (w *Workload) Run(stop <-chan struct{}) {
	var clients sync.WaitGroup
	for i := range w.Clients {
		clients.Go(func() { w.runClient(i, w.nextOp, stop) })
	}
	for i := range consumers {
		clients.Go(func() { w.runClient(w.Clients+1+i, w.nextMessageOp, stop) })
	}
	for i := range cacheClients {
		clients.Go(func() { w.runClient(w.Clients+1+consumers+i, w.nextCacheOp, stop) })
	}
	for i := range w.Readers {
		clients.Go(func() { w.runClient(w.Clients+1+consumers+cacheClients+i, w.nextReadOp, stop) })
	}
	if w.Documents {
		w.documents.history = w.History
		clients.Go(func() { w.documents.loop(stop) })
	}
	clients.Wait()
}

func (w *Workload) newClient(id int) *client {
	return &client{id: id, system: w.System, history: w.History, timeout: w.Timeout, node: id % w.System.NodeCount(), redirects: map[string]int{},
		lastDelivered: map[string][]string{}, workload: w, rng: rand.New(rand.NewPCG(w.Seed, uint64(id)))}
}

// retryDelay is the longest delay before a client retries after a failure.
const retryDelay = 50 * time.Millisecond

// runClient executes operations chosen by next until stop is closed. After a failure it may switch to another node.
func (w *Workload) runClient(id int, next func(*rand.Rand) *Op, stop <-chan struct{}) {
	c := w.newClient(id)
	defer c.close()
	rng := c.rng
	for {
		select {
		case <-stop:
			return
		default:
		}
		o := c.takeFollowUp()
		if o == nil {
			o = next(rng)
		}
		c.run(o)
		switch {
		case o.Outcome == OK:
			if id < w.Clients {
				w.acked.add()
			}
			if w.Pause > 0 {
				time.Sleep(time.Duration(rng.Int64N(int64(2 * w.Pause))))
			}
		case o.Outcome == Failed && o.Error == watchFailed:
		default:
			if _, known := c.redirects[o.Key]; !known && rng.IntN(2) == 0 {
				c.disconnect()
				c.node = rng.IntN(w.System.NodeCount())
			}
			time.Sleep(time.Duration(rng.Int64N(int64(retryDelay))))
		}
	}
}

// nextOp chooses a random operation for a main client.
func (w *Workload) nextOp(rng *rand.Rand) *Op {
	kind := []Kind{Register, Register, Expiring, Expiring, Counter, List, Set, Bank, Bank}[rng.IntN(9)]
	o := &Op{Kind: kind, Key: w.useKey(keySlot{kind, rng.IntN(activeKeysPerKind)})}
	choose := func(names ...string) { o.Name = names[rng.IntN(len(names))] }
	switch kind {
	case Register:
		choose("get", "get", "get", "set", "set", "setnx", "setxx", "getset", "cas", "cas", "evalsha-cas", "evalsha-cas", "del")
		if o.Name != "get" && o.Name != "del" {
			o.In = []string{w.uniqueValue(o.Key)}
		}
	case Expiring:
		// Values are rarely overwritten, as with locks, so that most live until they expire.
		if choose("get", "setnx"); rng.IntN(10) == 0 {
			choose("set", "getset", "del", "evalsha-release")
		}
		switch o.Name {
		case "set", "setnx":
			o.In = []string{w.uniqueValue(o.Key), ttlArg(rng.IntN(len(ttlChoices)))}
		case "getset":
			o.In = []string{w.uniqueValue(o.Key)}
		}
	case Counter:
		choose("incr", "incr", "fcall-incr", "fcall-incr", "get", "fcall-get")
	case List:
		choose("push", "push", "range")
		if o.Name == "push" {
			o.In = w.newElements(o.Key, rng)
		}
	case Set:
		choose("add", "add", "members")
		if o.Name == "add" {
			o.In = w.newElements(o.Key, rng)
		}
	case Bank:
		choose("transfer", "evalsha-transfer", "watched", "balances", "exec-balances", "eval-balances")
		if !readOnlyOps[o.Name] {
			from := rng.IntN(accounts)
			to := (from + 1 + rng.IntN(accounts-1)) % accounts
			o.In = []string{strconv.Itoa(from), strconv.Itoa(to), strconv.Itoa(1 + rng.IntN(100))}
		}
	}
	return o
}

// nextReadOp chooses a random read-only operation.
func (w *Workload) nextReadOp(rng *rand.Rand) *Op {
	o := w.nextOp(rng)
	for !readOnlyOps[o.Name] {
		o = w.nextOp(rng)
	}
	return o
}

// useKey returns the current key of a keySlot and counts one use of it. Each key is its own hash tag, so keys spread over all hash
// slots.
func (w *Workload) useKey(p keySlot) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mu.slots == nil {
		w.mu.slots = map[keySlot]*slotState{}
	}
	s := w.mu.slots[p]
	if s == nil || s.opsLeft == 0 {
		w.mu.keyCount++
		s = &slotState{key: fmt.Sprintf("{%s%s:%d}", w.Prefix, p.kind, w.mu.keyCount), opsLeft: opsPerKey}
		w.mu.slots[p] = s
		w.mu.keys = append(w.mu.keys, usedKey{p.kind, s.key})
	}
	s.opsLeft--
	return s.key
}

// uniqueValue returns a new value that contains its key's name.
func (w *Workload) uniqueValue(key string) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.valueCount++
	return key + "=" + strconv.Itoa(w.mu.valueCount)
}

// newElements returns unique elements for a list or a set: usually one, sometimes largeWriteElements.
func (w *Workload) newElements(key string, rng *rand.Rand) []string {
	n := 1
	if rng.IntN(largeWriteOneIn) == 0 {
		n = largeWriteElements
	}
	var all []string
	for range n {
		all = append(all, w.uniqueValue(key))
	}
	return all
}

// finalReadOps has, for each kind, the operation that reads a whole key.
var finalReadOps = map[Kind]string{Register: "get", Expiring: "get", Counter: "get", List: "range", Set: "members", Queue: "range", Jobs: "range",
	Tasks: "range", Stream: "entries", Bank: "balances", Lock: "holder", Cached: "get", RateLimit: "remaining"}

// ReadAll reads every key that was used, and adds the reads to the history. Call it after the system has recovered.
func (w *Workload) ReadAll(timeout time.Duration) error {
	c := w.newClient(w.Clients)
	defer c.close()
	w.mu.Lock()
	keys := w.mu.keys
	w.mu.Unlock()
	deadline := time.Now().Add(timeout)
	for _, k := range keys {
		for {
			o := &Op{Kind: k.kind, Key: k.key, Name: finalReadOps[k.kind]}
			c.run(o)
			if o.Outcome == OK {
				break
			}
			if time.Now().After(deadline) {
				return fmt.Errorf("%s cannot be read from %s after recovery: %s", k.key, nodeName(o.Node), o.Error)
			}
			if _, known := c.redirects[o.Key]; !known {
				c.disconnect()
				c.node = (c.node + 1) % w.System.NodeCount()
				time.Sleep(retryDelay)
			}
		}
	}
	if w.Documents {
		return w.documents.readAll(deadline)
	}
	return nil
}
