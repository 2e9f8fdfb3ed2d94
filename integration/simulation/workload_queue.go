package simulation

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/integration/history"
)

const (
	waitingJobs, activeJobs = "jobs:{q}waiting", "jobs:{q}active"

	queueDB       = 2
	jobBytes      = 1000
	queueLimit    = 64 << 10
	queueInterval = 200 * time.Millisecond
)

// takeCommands are the ways in which a reliable worker takes a job.
var takeCommands = [][]string{
	{"LMOVE", waitingJobs, activeJobs, "RIGHT", "LEFT"},
	{"BLMOVE", waitingJobs, activeJobs, "RIGHT", "LEFT", "0.1"},
	{"EVAL", "return redis.call('RPOPLPUSH', KEYS[1], KEYS[2])", "2", waitingJobs, activeJobs},
}

// queue is a job queue whose worker is slower than its producer, in a database that never evicts. With db-limit, that
// database has a limit too. No acknowledged job may be lost, and the worker must be able to drain the full queue.
type queue struct {
	owner  *Run
	client *client
	pushes []history.Outcome // by job
	taken  map[int]bool      // the jobs that the worker has seen in the active list
	takes  int
	dump   map[string]string
}

func newQueue(r *Run) workload { return &queue{owner: r, taken: map[int]bool{}} }

// durableDB returns db, or 0 if the cluster has no other database.
func (r *Run) durableDB(db int) int {
	if r.Features["shards"] {
		return 0
	}
	return db
}

func (q *queue) isLimited() bool { return q.owner.Features["db-limit"] }

func (q *queue) setup() error {
	q.client = q.owner.source.newClient(q.owner.durableDB(queueDB))
	if q.isLimited() {
		return q.owner.configure(q.client.number, dbSettings{queueLimit, "noeviction"})
	}
	return q.owner.protect(q.client.number)
}

func (q *queue) run(stop <-chan struct{}) {
	defer q.client.close()
	every(queueInterval, stop, func() {
		for range 3 {
			_ = q.push() // the outcome is recorded
		}
		_, _ = q.work()
	})
}

func (q *queue) push() error {
	job := strconv.Itoa(len(q.pushes)) + ":"
	command := []string{"LPUSH", waitingJobs, job + strings.Repeat("j", jobBytes-len(job))}
	_, err := q.client.do(command...)
	q.pushes = append(q.pushes, q.owner.outcomeOf(command, err))
	return err
}

// work takes a job, and completes all active jobs. It reports whether there were none.
func (q *queue) work() (idle bool, err error) {
	q.takes++
	if _, err := q.client.do(takeCommands[q.takes%len(takeCommands)]...); err != nil {
		return false, err
	}
	active, err := q.client.do("LRANGE", activeJobs, "0", "-1")
	for _, job := range active.Elements {
		q.markTaken(job.Text)
		if _, err := q.client.do("LREM", activeJobs, "1", job.Text); err != nil {
			return false, err
		}
	}
	return err == nil && len(active.Elements) == 0, err
}

func (q *queue) markTaken(job string) {
	number, _, _ := strings.Cut(job, ":")
	i, _ := strconv.Atoi(number)
	q.taken[i] = true
}

// workWithoutMoving completes one job where it is. It reports whether there was none.
func (q *queue) workWithoutMoving() (idle bool, err error) {
	for _, list := range []string{activeJobs, waitingJobs} {
		last, err := q.client.do("LRANGE", list, "-1", "-1")
		if err != nil {
			return false, err
		}
		if len(last.Elements) > 0 {
			q.markTaken(last.Elements[0].Text)
			_, err = q.client.do("LREM", list, "-1", last.Elements[0].Text)
			return false, err
		}
	}
	return true, nil
}

func (q *queue) verify() (err error) {
	defer q.client.close()
	q.dump, err = q.client.dump("jobs:*")
	return err
}

func (q *queue) checkLiveness() error {
	defer q.client.close()
	if q.isLimited() {
		if err := q.fill(); err != nil {
			return err
		}
	}
	for idle := false; !idle; {
		err := eventually("the worker cannot drain the queue", func() (err error) {
			if idle, err = q.work(); err != nil {
				q.takes-- // each way of taking a job must work
			}
			if q.isRefusedAtMaxMemory(err) {
				idle, err = q.workWithoutMoving()
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	for job, outcome := range q.pushes {
		if outcome != history.Unknown && q.taken[job] != (outcome == history.OK) {
			return fmt.Errorf("the push of job %d has the outcome %q, but whether the worker got it is %t", job, outcome, q.taken[job])
		}
	}
	return nil
}

// isRefusedAtMaxMemory reports whether err is the refusal at maxmemory with overflow no. As in Redis, it includes moves.
func (q *queue) isRefusedAtMaxMemory(err error) bool {
	return q.owner.Features["no-overflow"] && hasCode(err, "OOM") && strings.Contains(err.Error(), "'maxmemory'")
}

// fill pushes jobs until the limit rejects one. That must happen before the queue has twice the size of the limit.
func (q *queue) fill() error {
	for range 2 * queueLimit / jobBytes {
		if hasCode(q.push(), "OOM") {
			return nil
		}
		time.Sleep(pollInterval / 2)
	}
	return errors.New("the queue's limit is not enforced")
}

func (q *queue) verifyCopy(c *Cluster) error {
	return database{c, q.client.number}.compareDump("jobs:*", q.dump)
}
