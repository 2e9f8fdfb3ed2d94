package simulation

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/integration/nodes"
)

const (
	coldDB           = 7
	coldJobs         = 120
	coldPipeline     = 8
	coldInterval     = 250 * time.Millisecond
	stepsPerReload   = 6
	coldReadLatency  = 2 * time.Millisecond
	coldRing         = "cold:{c}ring"
	coldElementBytes = 200

	// coldSetupScript creates a list of ARGV[1] job numbers with ARGV[2] bytes of padding, and a hash for each.
	coldSetupScript = `redis.call('DEL', KEYS[1], 'cold:{c}total')
	for job = 0, ARGV[1] - 1 do
		redis.call('RPUSH', KEYS[1], job .. ':' .. string.rep('x', ARGV[2]))
		redis.call('HSET', 'cold:{c}job:' .. job, 'runs', 0, 'data', string.rep('y', 100))
	end`
	// coldTakeScript rotates the list, and counts a run in the keys that it computes.
	coldTakeScript = `local job = string.match(redis.call('LMOVE', KEYS[1], KEYS[1], 'LEFT', 'RIGHT'), '^%d+')
	return job .. ' ' .. redis.call('HINCRBY', 'cold:{c}job:' .. job, 'runs', 1) .. ' ' .. redis.call('INCR', 'cold:{c}total')`
	// coldAuditScript reads all ARGV[1] jobs, for which it looks ahead, and trims a sorted set of their runs by a sweep. It returns 0.
	coldAuditScript = `local sum, ranks = 0, 'cold:{c}ranks'
	for job = 0, ARGV[1] - 1 do
		local runs = redis.call('HGET', 'cold:{c}job:' .. job, 'runs')
		redis.call('ZADD', ranks, runs, job, runs, job .. string.rep('z', 70))
		sum = sum + runs
	end
	redis.call('ZREMRANGEBYRANK', ranks, 0, ARGV[1] - 1)
	return tostring(math.abs(sum - (redis.call('GET', 'cold:{c}total') or 0)) + math.abs(redis.call('ZINTERCARD', 2, ranks, ranks) - ARGV[1]))`
)

// coldScripts runs scripts with computed keys, and reads of a range, while its keys keep leaving memory. The disks of some
// nodes are slow, so those run trials and the others do not. Every reply follows from the number of earlier runs, and
// awaitSameData compares the replicas.
type coldScripts struct {
	owner  *Run
	client *client
	dump   map[string]string
	err    error
}

func newColdScripts(r *Run) workload { return &coldScripts{owner: r} }

func (w *coldScripts) setup() error {
	w.client = w.owner.source.newClient(w.owner.durableDB(coldDB))
	if err := w.owner.protect(w.client.number); err != nil {
		return err
	}
	for _, n := range w.owner.source.Members {
		if n.index%2 == 0 {
			n.disk.readLatency.Store(int64(coldReadLatency))
		}
	}
	_, err := w.client.retry(eval(coldSetupScript, coldRing, strconv.Itoa(coldJobs), strconv.Itoa(coldElementBytes))...)
	return err
}

func (w *coldScripts) run(stop <-chan struct{}) {
	defer w.client.close()
	rng, steps := newRand(w.owner.Seed, "cold"), 0
	every(coldInterval, stop, func() {
		if steps++; steps%stepsPerReload == 1 {
			w.owner.reloadSomeNode(rng)
		}
		if steps%stepsPerReload == 2 && w.err == nil {
			w.err = w.audit()
		}
		if wrong, _ := w.step(); w.err == nil { // faults explain failed commands
			w.err = wrong
		}
	})
}

// step runs some jobs and reads the list. wrong describes a reply that cannot be right, and failed an error reply.
func (w *coldScripts) step() (wrong, failed error) {
	replies, errs := w.client.pipeline(slices.Repeat([][]string{eval(coldTakeScript, coldRing)}, coldPipeline)...)
	for i, reply := range replies {
		var job, runs, total int
		if errs[i] != nil {
			continue
		}
		if _, err := fmt.Sscan(reply.Text, &job, &runs, &total); err != nil || (runs-1)*coldJobs+job+1 != total {
			return fmt.Errorf("a script on cold keys has the job, runs and total %q", reply.Text), nil
		}
	}
	ring, err := w.client.do("LRANGE", coldRing, "0", "-1")
	if err == nil {
		wrong = checkRotation(ring.Elements)
	}
	return wrong, errors.Join(append(errs, err)...)
}

// audit returns an error if coldAuditScript runs and finds a difference.
func (w *coldScripts) audit() error {
	reply, err := w.client.do(eval(coldAuditScript, coldRing, strconv.Itoa(coldJobs))...)
	if err == nil && reply.Text != "0" {
		return fmt.Errorf("the audit of the cold jobs is off by %q", reply.Text)
	}
	return nil
}

// checkRotation returns an error unless the list has all jobs in cyclic order.
func checkRotation(ring []nodes.Reply) error {
	if len(ring) != coldJobs {
		return fmt.Errorf("the cold list has %d elements, want %d", len(ring), coldJobs)
	}
	number, _, _ := strings.Cut(ring[0].Text, ":")
	first, _ := strconv.Atoi(number)
	for i, element := range ring {
		if job := (first + i) % coldJobs; element.Text != fmt.Sprint(job, ":", strings.Repeat("x", coldElementBytes)) {
			return fmt.Errorf("element %d of the cold list is %.20q, want job %d", i, element.Text, job)
		}
	}
	return nil
}

func (w *coldScripts) verify() (err error) {
	defer w.client.close()
	w.dump, err = w.client.dump("cold:*")
	return errors.Join(w.err, err)
}

func (w *coldScripts) checkLiveness() error {
	if w.owner.settings.hasNodeLimit() { // the node may be full
		return nil
	}
	defer w.client.close()
	var wrong error
	err := eventually("scripts on cold keys fail", func() (failed error) {
		wrong, failed = w.step()
		return failed
	})
	return errors.Join(wrong, err)
}

func (w *coldScripts) verifyCopy(c *Cluster) error {
	return database{c, w.client.number}.compareDump("cold:*", w.dump)
}
