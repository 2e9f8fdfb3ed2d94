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

// blockingPops is the number of destructivePops that keep their elements by default.
const blockingPops = 3

// maxJobsPerPop is the largest count among them.
const maxJobsPerPop = 2

// redelivery has a producer, and a worker on every node. Odd seeds have REDELIVER yes: whatever happens to the workers' nodes
// and connections, each acknowledged job reaches a worker. Even seeds have the default and only blocking pops: no job reaches two
// workers, and only a pop with an unknown outcome loses any.
type redelivery struct {
	owner  *Run
	pops   [][]string
	pushes []history.Outcome // by job
	dump   map[string]string

	mu          sync.Mutex
	received    map[string]int // counts all strings in the workers' replies
	unknownPops int
}

func newRedelivery(r *Run) workload { return &redelivery{owner: r, received: map[string]int{}} }

// isDefault is false before the finalization, when forwarded pops may be repeated in any case.
func (d *redelivery) isDefault() bool { return d.owner.Seed%2 == 0 && !d.owner.Features["upgrade"] }

func jobName(i int) string { return "job" + strconv.Itoa(i) }

func (d *redelivery) setup() error {
	c := d.owner.source.newClient(redeliveryDB)
	defer c.close()
	setting := "yes"
	d.pops = destructivePops
	if d.isDefault() {
		setting, d.pops = "default", destructivePops[:blockingPops]
	}
	policy := "noeviction"
	if d.reliesOnMark() {
		policy = "default"
	}
	_, err := c.retry("DB.CONFIG", strconv.Itoa(redeliveryDB), "POLICY", policy, "REDELIVER", setting)
	if err == nil && d.reliesOnMark() {
		_, err = c.retry("LPUSH", poppedList, "first")
		if err == nil {
			_, err = c.retry("BRPOP", poppedList, "1")
		}
	}
	return err
}

// reliesOnMark reports whether the jobs have the nodes' policy, and are spared only because a pop has marked their database. The cache
// must then have keys to evict in their place, on the same shard.
func (d *redelivery) reliesOnMark() bool {
	r := d.owner
	return r.Seed/2%2 == 0 && r.settings.hasNodeLimit() && !r.Features.hasAny("db-limit", "databases", "upgrade")
}

func (d *redelivery) run(stop <-chan struct{}) {
	var clients sync.WaitGroup
	for node := range d.owner.source.Members {
		clients.Go(func() {
			c, pops := d.owner.source.newClient(redeliveryDB), node
			defer c.close()
			every(redeliveryInterval, stop, func() {
				c.node, pops = node, pops+1
				_ = d.pop(c, d.pops[pops%len(d.pops)]) // checkLiveness accounts for failures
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
	if d.owner.outcomeOf(command, err) == history.Unknown {
		d.unknownPops++
	}
	return err
}

// record adds all strings of a reply to received.
func (d *redelivery) record(reply nodes.Reply) {
	d.received[reply.Text]++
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
	return eventually("a job is lost or repeated", func() error {
		for _, command := range [][]string{{"BLMPOP", "0.01", "1", poppedList, "RIGHT", "COUNT", all}, {"BZMPOP", "0.01", "1", poppedSet, "MIN", "COUNT", all}} {
			if err := d.pop(c, command); err != nil {
				return err
			}
		}
		return d.checkReceived()
	})
}

// checkReceived compares the pushes with the replies of the workers, once the queues are empty.
func (d *redelivery) checkReceived() error {
	var lost []int
	for job, outcome := range d.pushes {
		switch count := d.received[jobName(job)]; {
		case count > 0 && outcome == history.Failed, count > 1 && d.isDefault():
			return fmt.Errorf("the push of job %d has the outcome %q, and workers got it %d times", job, outcome, count)
		case count == 0 && outcome == history.OK:
			lost = append(lost, job)
		}
	}
	if len(lost) > 0 && (!d.isDefault() || len(lost) > maxJobsPerPop*d.unknownPops) {
		return fmt.Errorf("the jobs %v are lost, and %d pops have an unknown outcome", lost, d.unknownPops)
	}
	return nil
}

func (d *redelivery) verifyCopy(c *Cluster) error {
	return database{c, redeliveryDB}.compareDump("popped:*", d.dump)
}
