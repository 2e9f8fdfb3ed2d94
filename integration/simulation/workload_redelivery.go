package simulation

import (
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/integration/nodes"
)

const (
	redeliveryDB       = 10
	redeliveryInterval = 200 * time.Millisecond

	poppedList, poppedSet = "popped:{q}list", "popped:{q}set"
)

// destructivePops are the ways in which a worker takes jobs without leaving a copy.
var destructivePops = [][]string{
	{"BRPOP", poppedList, "0.3"},
	{"BZPOPMIN", poppedSet, "0.3"},
	{"BLMPOP", "0.3", "1", poppedList, "RIGHT", "COUNT", "2"},
	{"RPOP", poppedList, "3"},
	{"ZPOPMIN", poppedSet, "3"},
}

// blockingPops is the number of destructivePops that are redelivered by default.
const blockingPops = 3

// redelivery has a producer, and a worker on every node. Odd seeds have REDELIVER yes, and even ones only blocking pops. Whatever happens to the workers' nodes
// and connections, each acknowledged job reaches a worker.
type redelivery struct {
	owner  *Run
	pops   [][]string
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
	setting := "yes"
	d.pops = destructivePops
	if d.owner.Seed%2 == 0 {
		setting, d.pops = "default", destructivePops[:blockingPops]
	}
	_, err := c.retry("DB.CONFIG", strconv.Itoa(redeliveryDB), "POLICY", "noeviction", "REDELIVER", setting)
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
				_ = d.pop(c, d.pops[pops%len(d.pops)]) // a failed pop must lose nothing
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
	d.record(reply)
	return err
}

// record adds all strings of a reply to received.
func (d *redelivery) record(reply nodes.Reply) {
	d.received[reply.Text] = true
	for _, e := range reply.Elements {
		d.record(e)
	}
}

// awaitConfirmedPops waits until all popped elements are confirmed, or have returned.
func (c *Cluster) awaitConfirmedPops() error {
	return eventually("pops remain unconfirmed", func() error {
		for _, n := range c.Members {
			if count := n.info("larder_unconfirmed_pops"); count != "0" && count != "" {
				return fmt.Errorf("%s has %s", n.name(), count)
			}
		}
		return nil
	})
}

func (d *redelivery) verify() error {
	c := d.owner.source.newClient(redeliveryDB)
	defer c.close()
	err := d.owner.source.awaitConfirmedPops()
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
		for _, command := range [][]string{{"BLMPOP", "0.01", "1", poppedList, "RIGHT", "COUNT", all}, {"BZMPOP", "0.01", "1", poppedSet, "MIN", "COUNT", all}} {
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
