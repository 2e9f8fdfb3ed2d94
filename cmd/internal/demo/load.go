package demo

import (
	"context"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tidwall/redcon"
)

const (
	cacheDB = 0
	queueDB = 1

	cachedPages = 20_000
	pageBytes   = 500
	pageSeconds = "120"

	// requestInterval is the time between the requests of each of the application's three clients.
	requestInterval = 5 * time.Millisecond
	// maxJob bounds the numbers of jobs, and so their bitmap. The producer reaches it after about a week.
	maxJob = 1 << 27
)

// A job is a number. It is in the list jobs until a worker moves it to the bitmap jobs:done.
const (
	finishJobs = `
		for _, job in ipairs(redis.call('LPOP', KEYS[1], 10) or {}) do
			if job:match('^%d+$') and tonumber(job) < tonumber(ARGV[1]) then redis.call('SETBIT', KEYS[2], job, 1) end
		end`
	listJobs = `return {redis.call('GET', KEYS[2]) or '', redis.call('LRANGE', KEYS[1], 0, -1)}`
)

// startLoad runs the application until stop is called. Its clients ignore errors, except that a failed write is not acknowledged.
func startLoad(ctx context.Context, addresses []string, l *ledger) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var clients sync.WaitGroup
	run := func(firstNode, db int, request func(c *client)) {
		clients.Go(func() {
			c := &client{addresses: addresses, db: db, next: firstNode}
			defer c.close()
			for sleep(ctx, requestInterval) == nil {
				request(c)
			}
		})
	}
	job := 0
	run(0, queueDB, func(c *client) {
		if job++; job >= maxJob {
			return
		}
		if _, err := c.do(ctx, "RPUSH", "jobs", strconv.Itoa(job)); err == nil {
			l.acknowledge(job, time.Now())
		}
	})
	run(1, queueDB, func(c *client) {
		_, _ = c.do(ctx, "EVAL", finishJobs, "2", "jobs", "jobs:done", strconv.Itoa(maxJob))
	})
	pages := rand.NewZipf(rand.New(rand.NewPCG(1, 1)), 1.1, 20, cachedPages)
	run(2, cacheDB, func(c *client) {
		key := "page:" + strconv.FormatUint(pages.Uint64(), 10)
		if page, err := c.do(ctx, "GET", key); err == nil && page.Data == nil {
			_, _ = c.do(ctx, "SET", key, strings.Repeat("x", pageBytes), "EX", pageSeconds)
		}
	})
	return func() {
		cancel()
		clients.Wait()
	}
}

// readJobs returns the jobs that are queued or done, at one point in time.
func readJobs(ctx context.Context, c *client) (jobs jobSet, err error) {
	reply, err := c.do(ctx, "EVAL_RO", listJobs, "2", "jobs", "jobs:done")
	reply.ForEach(func(part redcon.RESP) bool {
		if part.Type == redcon.Bulk {
			jobs = slices.Clone(part.Bytes())
			return true
		}
		part.ForEach(func(queued redcon.RESP) bool {
			if job, err := strconv.Atoi(queued.String()); err == nil && job >= 0 && job < maxJob { // the user may push anything
				jobs.add(job)
			}
			return true
		})
		return true
	})
	return jobs, err
}
