package simulation

import (
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/larder-db/larder/integration/history"
)

const (
	redeliveryDB       = 10
	redeliveryInterval = 200 * time.Millisecond

	poppedList, poppedSet = "popped:{q}list", "popped:{q}set"
)

// destructivePops are the ways in which a worker takes jobs without leaving a copy.
var destructivePops = [][]string{
	{"BRPOP", poppedList, "0.3"},
	{"RPOP", poppedList, "3"},
	{"BZPOPMIN", poppedSet, "0.3"},
	{"BLMPOP", "0.3", "1", poppedList, "RIGHT", "COUNT", "2"},
	{"ZPOPMIN", poppedSet, "3"},
}

// redelivery has a producer, and a worker on every node, in a database with REDELIVER. Whatever happens to the workers' nodes
// and connections, each acknowledged job reaches a worker.
type redelivery struct {
	owner  *Run
	pushes []history.Outcome // by job
	dump   map[string]string

	mu       sync.Mutex
	received map[string]bool // all strings in the workers' replies
}

func newRedelivery(r *Run) workload { return &redelivery{owner: r, received: map[string]bool{}} }

func jobName(i int) string { return "job" + strconv.Itoa(i) }

func (d *redelivery) setup() error {
	c := d.owner.source.newClient(redeliveryDB)
	defer c.close()
	_, err := c.retry("DB.CONFIG", strconv.Itoa(redeliveryDB), "POLICY", "noeviction", "REDELIVER", "yes")
	time.Sleep(time.Second) // until all nodes have the setting
	return err
}

func (d *redelivery) run(stop <-chan struct{}) {
	var clients sync.WaitGroup
	for node := range d.owner.source.Members {
		clients.Go(func() {
			c, pops := d.owner.source.newClient(redeliveryDB), node
			defer c.close()
			every(redeliveryInterval, stop, func() {
				c.node, pops = node, pops+1
				_ = d.pop(c, destructivePops[pops%len(destructivePops)]) // a failed pop must lose nothing
			})
		})
	}
	c := d.owner.source.newClient(redeliveryDB)
	defer c.close()
	every(redeliveryInterval, stop, func() {
		job := len(d.pushes)
		command := []string{"LPUSH", poppedList, jobName(job)}
		if job%3 == 0 {
			command = []string{"ZADD", poppedSet, strconv.Itoa(job), jobName(job)}
		}
		_, err := c.do(command...)
		d.pushes = append(d.pushes, d.owner.outcomeOf(command, err))
	})
	clients.Wait()
}

// pop runs a pop, and records its jobs.
func (d *redelivery) pop(c *client, command []string) error {
	reply, err := c.do(command...)
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, e := range reply.Elements {
		d.received[e.Text] = true
		for _, inner := range e.Elements {
			d.received[inner.Text] = true
		}
	}
	return err
}

func (d *redelivery) verify() error {
	source := d.owner.source
	c := source.newClient(redeliveryDB)
	defer c.close()
	err := eventually("pops remain unconfirmed", func() error {
		for _, n := range source.Members {
			if count := n.info("larder_unconfirmed_pops"); count != "0" && count != "" {
				return fmt.Errorf("%s has %s", n.name(), count)
			}
		}
		return nil
	})
	if err == nil {
		d.dump, err = c.dump("popped:*")
	}
	return err
}

func (d *redelivery) checkLiveness() error {
	c := d.owner.source.newClient(redeliveryDB)
	defer c.close()
	all := strconv.Itoa(len(d.pushes) + 1)
	return eventually("a job is lost", func() error {
		for _, command := range [][]string{{"RPOP", poppedList, all}, {"ZPOPMIN", poppedSet, all}} {
			if err := d.pop(c, command); err != nil {
				return err
			}
		}
		for job, outcome := range d.pushes {
			if got := d.received[jobName(job)]; outcome != history.Unknown && got != (outcome == history.OK) {
				return fmt.Errorf("the push of job %d has the outcome %q, but whether a worker got it is %t", job, outcome, got)
			}
		}
		return nil
	})
}

func (d *redelivery) verifyCopy(c *Cluster) error {
	return database{c, redeliveryDB}.compareDump("popped:*", d.dump)
}
