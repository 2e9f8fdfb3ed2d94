package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"github.com/larder-db/larder/integration/nodes"
)

const (
	readsDB      = 9
	readsCounter = "reads:counter"
	// readsScript first looks up a computed key, which takes the script to a worker while the slot is cold.
	readsScript = "redis.call('EXISTS', '{' .. KEYS[1] .. '}' .. ARGV[1]) return redis.call('GET', KEYS[1])"
	// A reader pauses for one to two times readsPause, which is less than half a lease.
	readsPause = 30 * time.Millisecond
)

// replicaReads increments and reads a counter on every node. No read may return less than any client had seen when the
// read was sent. Readers stay with their nodes, also with those that are cut off, and read again whenever the counter grows.
type replicaReads struct {
	owner *Run

	mu     sync.Mutex
	seen   int
	raised chan struct{} // closed and replaced when seen grows
	reads  int
}

func newReplicaReads(r *Run) workload { return &replicaReads{owner: r, raised: make(chan struct{})} }

func (w *replicaReads) setup() error { return w.owner.protect(w.owner.durableDB(readsDB)) }

func (w *replicaReads) run(stop <-chan struct{}) {
	var clients sync.WaitGroup
	defer clients.Wait()
	for node := range w.owner.source.Members {
		clients.Go(func() { w.read(node, newRand(w.owner.Seed, fmt.Sprint("reader ", node)), stop) })
		clients.Go(func() { w.write(node, newRand(w.owner.Seed, fmt.Sprint("writer ", node)), stop) })
	}
}

// write increments the counter through one node. A single writer would still wait for a deposed leader while that serves stale reads.
func (w *replicaReads) write(node int, rng *rand.Rand, stop <-chan struct{}) {
	writer := w.owner.source.newClient(w.owner.durableDB(readsDB))
	defer writer.close()
	every(readsPause, stop, func() {
		time.Sleep(randomDuration(rng, 6*readsPause*time.Duration(len(writer.Members))))
		writer.node = node
		floor, _ := w.current()
		write := pick(rng, []string{"INCR", readsCounter}, []string{"EVAL", "return redis.call('INCR', KEYS[1])", "1", readsCounter})
		replies, errs := writer.pipeline([]string{"GET", readsCounter}, write, []string{"GET", readsCounter})
		for i, err := range errs {
			if err == nil {
				floor = w.check(replies[i], floor, fmt.Sprintf("command %d of a pipeline on n%d", i+1, node+1))
			}
		}
	})
}

func (w *replicaReads) read(node int, rng *rand.Rand, stop <-chan struct{}) {
	c, get := w.owner.source.newClient(w.owner.durableDB(readsDB)), []string{"GET", readsCounter}
	defer c.close()
	for {
		floor, raised := w.current()
		commands := pick(rng, [][]string{get}, [][]string{get}, [][]string{{"MULTI"}, get, {"EXEC"}},
			[][]string{{"EVAL_RO", readsScript, "1", readsCounter, strconv.Itoa(floor)}})
		if w.owner.Features["shards"] {
			commands = append([][]string{{"READONLY"}}, commands...)
		}
		c.node = node
		if replies, errs := c.pipeline(commands...); errors.Join(errs...) == nil {
			w.check(replies[len(replies)-1], floor, fmt.Sprintf("%q on n%d", commands, node+1))
		}
		select {
		case <-stop:
			return
		case <-raised:
		case <-time.After(readsPause + time.Duration(rng.Int64N(int64(readsPause)))):
		}
	}
}

func (w *replicaReads) current() (seen int, raised <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.seen, w.raised
}

// check records an anomaly if the counter in a reply is below floor, and returns the higher of the two.
func (w *replicaReads) check(reply nodes.Reply, floor int, request string) int {
	if len(reply.Elements) == 1 {
		reply = reply.Elements[0]
	}
	if reply.IsError() { // a part of a transaction may meet damage
		return floor
	}
	value, _ := strconv.Atoi(reply.Text) // a missing key counts as 0
	if value < floor {
		w.owner.history.AddAnomaly("stale read: %s returned %d at %v, after a client had seen %d", request, value, w.owner.history.Now(), floor)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.reads++; value > w.seen {
		close(w.raised)
		w.seen, w.raised = value, make(chan struct{})
	}
	return max(value, floor)
}

func (w *replicaReads) verify() error { return w.verifyCopy(w.owner.source) }

func (w *replicaReads) checkLiveness() error {
	if w.reads == 0 {
		return errors.New("no read of the counter has succeeded")
	}
	return nil
}

func (w *replicaReads) verifyCopy(c *Cluster) error {
	client := c.newClient(w.owner.durableDB(readsDB))
	defer client.close()
	reply, err := client.retry("GET", readsCounter)
	if value, _ := strconv.Atoi(reply.Text); err == nil && value < w.seen {
		return fmt.Errorf("%s is %d, want at least %d", readsCounter, value, w.seen)
	}
	return err
}
