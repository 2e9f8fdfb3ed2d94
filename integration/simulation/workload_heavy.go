package simulation

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"
)

const (
	heavyPipeline = 20
	heavyInterval = 700 * time.Millisecond
	// heavyArguments makes a call count as about 0.1 ms of work. Its execution takes no simulated time.
	heavyArguments = 1000
	// heavyTransit is how long a pipeline may remain on the slowest link after its client has given up.
	heavyTransit = 10 * time.Second
)

// heavyIncrement returns a command that increments a counter, and replies with the result as text.
func heavyIncrement(key string) []string {
	return append(eval("return tostring(redis.call('INCR', KEYS[1]))", key), make([]string, heavyArguments)...)
}

// heavyClients sends pipelines that exceed the window of heavy connections, so they wait for their share beside the other
// workloads. Each client increments its own counter.
type heavyClients struct {
	owner   *Run
	clients [2]heavyClient
	dump    map[string]string
}

type heavyClient struct {
	*client
	key        string
	sent, last int
	failedAt   time.Time // of the latest call without a result
	err        error
}

func newHeavyClients(r *Run) workload { return &heavyClients{owner: r} }

func (w *heavyClients) setup() error {
	for i := range w.clients {
		w.clients[i] = heavyClient{client: w.owner.source.newClient(w.owner.durableDB(coldDB)), key: fmt.Sprint("heavy:{h}", i)}
	}
	return w.owner.protect(w.clients[0].number)
}

func (w *heavyClients) run(stop <-chan struct{}) {
	var running sync.WaitGroup
	for i := range w.clients {
		c := &w.clients[i]
		running.Go(func() {
			defer c.close()
			every(heavyInterval, stop, func() { _ = c.step() }) // faults explain failed commands
		})
	}
	running.Wait()
}

// step sends a pipeline, and returns its error replies. It sets c.err if a call was lost, repeated or reordered.
func (c *heavyClient) step() error {
	replies, errs := c.pipeline(slices.Repeat([][]string{heavyIncrement(c.key)}, heavyPipeline)...)
	for i, reply := range replies {
		c.sent++
		if errs[i] != nil {
			c.failedAt = time.Now()
			continue
		}
		count, _ := strconv.Atoi(reply.Text)
		if (count <= c.last || count > c.sent) && c.err == nil {
			c.err = fmt.Errorf("increment %d of %s returned %q after %d", c.sent, c.key, reply.Text, c.last)
		}
		c.last = count
	}
	return errors.Join(errs...)
}

func (w *heavyClients) verify() (err error) {
	defer w.clients[0].close()
	for i := range w.clients {
		time.Sleep(time.Until(w.clients[i].failedAt.Add(heavyTransit)))
	}
	w.dump, err = w.clients[0].dump("heavy:*")
	return errors.Join(w.clients[0].err, w.clients[1].err, err)
}

func (w *heavyClients) checkLiveness() error {
	if w.owner.settings.hasNodeLimit() { // the node may be full
		return nil
	}
	c := &w.clients[0]
	defer c.close()
	err := eventually("the pipelines of a heavy client fail", c.step)
	return errors.Join(err, c.err)
}

func (w *heavyClients) verifyCopy(c *Cluster) error {
	return database{c, w.clients[0].number}.compareDump("heavy:*", w.dump)
}
