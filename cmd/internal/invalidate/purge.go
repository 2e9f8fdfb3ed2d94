package invalidate

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
)

const (
	// A purge scans the whole database. After one that a degraded rule has caused, the next waits for pauseFactor times
	// its duration, and at least minPurgePause.
	minPurgePause = 5 * time.Second
	pauseFactor   = 4
	// runningTransactionsTimeout is how long a purge waits for the running transactions that it must follow. After that
	// time it starts, and is repeated once they have ended.
	runningTransactionsTimeout = time.Second
)

// The causes of a purge. They are the values of a metric's label.
const (
	causeNoPosition    = "no_position"    // the first start, or Larder has lost the position's key
	causeNewServer     = "new_server"     // another PostgreSQL cluster, a failover, or a restore of PostgreSQL
	causeNewRules      = "new_rules"      // the rule is new
	causeNewTables     = "new_tables"     // a table, partition, key column or the publication has changed
	causeMissedChanges = "missed_changes" // the slot was lost, or Larder was restored
	causeTruncate      = "truncate"
	causeUnknownKey    = "unknown_key" // a change lacks a column of the template, or its key is too long or not convertible
	causeUnpublished   = "unpublished" // the stream lacks changes of a table
	causeRefused       = "refused"     // Larder has refused more deletions than the follower can remember
)

var (
	// startupCauses are found only at the start of a session. No position is stored until their purges are done.
	startupCauses = []string{causeNoPosition, causeNewServer, causeNewRules, causeMissedChanges}
	// degradedCauses can recur without end, so their purges are throttled.
	degradedCauses = []string{causeUnknownKey, causeUnpublished, causeRefused}
	allCauses      = slices.Concat(startupCauses, degradedCauses, []string{causeNewTables, causeTruncate})
)

// purgeRequest asks for a purge of a rule's keys that starts after the request was made.
type purgeRequest struct {
	rule      *Rule
	cause     string
	from      pglogrepl.LSN // the stored position must not pass this until the purge is done
	notBefore time.Time
	// If waits is set, the purge must also follow all transactions before barrier.
	waits   bool
	barrier uint32
	repeat  bool // a purge has started before those transactions ended, so the next one waits for them
}

// purgeRun is a purge in progress.
type purgeRun struct {
	prefix   string
	cause    string
	requests []purgeRequest // those that it serves
	cursor   uint64
	deleted  int64
	began    time.Time
}

// purgeQueue schedules purges. It holds at most one request for each rule and cause, and one run for each prefix. It
// does no I/O.
type purgeQueue struct {
	pending     []purgeRequest
	runs        []*purgeRun // they take turns, so that a long one delays no other
	pausedUntil map[*Rule]time.Time
	refusals    map[*Rule]string // why the last purge of a rule has failed
}

func newPurgeQueue() *purgeQueue {
	return &purgeQueue{pausedUntil: map[*Rule]time.Time{}, refusals: map[*Rule]string{}}
}

// add queues a request, or merges it into an earlier one.
func (q *purgeQueue) add(r purgeRequest) {
	i := slices.IndexFunc(q.pending, func(p purgeRequest) bool { return p.rule == r.rule && p.cause == r.cause })
	if i < 0 {
		q.pending = append(q.pending, r)
		return
	}
	p := &q.pending[i]
	p.from, p.repeat = min(p.from, r.from), false
	if r.waits && (!p.waits || precedes(p.barrier, r.barrier)) {
		p.waits, p.barrier = true, r.barrier
	}
}

// release makes the requests due whose transactions have ended. xmin is the oldest running transaction.
func (q *purgeQueue) release(xmin uint32) {
	for i := range q.pending {
		if p := &q.pending[i]; p.waits && !precedes(xmin, p.barrier) {
			p.waits, p.repeat, p.notBefore = false, false, time.Time{}
		}
	}
}

// start begins a run for each due request. A run also serves the other requests that its prefix covers.
func (q *purgeQueue) start(now time.Time) {
	due := slices.DeleteFunc(slices.Clone(q.pending), func(p purgeRequest) bool {
		return p.repeat || now.Before(p.notBefore) || slices.Contains(degradedCauses, p.cause) && now.Before(q.pausedUntil[p.rule])
	})
	slices.SortStableFunc(due, func(a, b purgeRequest) int { return cmp.Compare(a.rule.prefix(), b.rule.prefix()) })
	var last *purgeRun
	for _, r := range due {
		prefix := r.rule.prefix()
		if last != nil && strings.HasPrefix(prefix, last.prefix) || slices.ContainsFunc(q.runs, func(run *purgeRun) bool { return run.prefix == prefix }) {
			continue
		}
		last = &purgeRun{prefix: prefix, cause: r.cause, began: now}
		var kept []purgeRequest
		for _, p := range q.pending {
			covered := strings.HasPrefix(p.rule.prefix(), prefix)
			if covered {
				last.requests = append(last.requests, p)
			}
			if !covered || p.waits {
				p.repeat = p.repeat || covered
				kept = append(kept, p)
			}
		}
		q.pending, q.runs = kept, append(q.runs, last)
	}
}

// next returns the run whose turn it is, or nil.
func (q *purgeQueue) next() *purgeRun {
	if len(q.runs) == 0 {
		return nil
	}
	run := q.runs[0]
	q.runs = append(q.runs[1:], run)
	return run
}

// finish ends a run. If Larder has refused it, refusal says why, and its requests are queued again.
func (q *purgeQueue) finish(run *purgeRun, now time.Time, refusal string) {
	q.runs = slices.DeleteFunc(q.runs, func(other *purgeRun) bool { return other == run })
	pauseEnd := now.Add(max(minPurgePause, pauseFactor*now.Sub(run.began)))
	for _, r := range run.requests {
		if slices.Contains(degradedCauses, r.cause) {
			q.pausedUntil[r.rule] = pauseEnd
		}
		if refusal == "" {
			delete(q.refusals, r.rule)
		} else {
			q.add(r)
		}
	}
	for i := range q.pending {
		if p := &q.pending[i]; refusal != "" && p.rule.prefix() == run.prefix { // a longer prefix may be allowed
			p.notBefore, q.refusals[p.rule] = pauseEnd, refusal
		}
	}
}

// unfinished returns the requests that are pending or being served.
func (q *purgeQueue) unfinished() []purgeRequest {
	list := slices.Clone(q.pending)
	for _, run := range q.runs {
		list = append(list, run.requests...)
	}
	return list
}

// startingUp reports whether a request has one of the startupCauses.
func (r purgeRequest) startingUp() bool { return slices.Contains(startupCauses, r.cause) }
