package waits

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/larder-db/larder/internal/lock"
)

const (
	// SlowResponse is the time from which a response is recorded without any configuration.
	SlowResponse = 10 * time.Millisecond

	// A period ends after maxPeriodGap without a slow response, or when it has lasted for maxPeriodLength.
	maxPeriodGap    = time.Second
	maxPeriodLength = 10 * time.Second
	// maxPeriods is the number of periods that are kept for each wait.
	maxPeriods = 8
	// A period's rank halves every rankHalfLife, and it is forgotten after maxPeriodAge.
	rankHalfLife = 10 * time.Minute
	maxPeriodAge = 24 * time.Hour

	// logEntriesPerSecond limits the entries of each wait in the slow log. A response that is twice as slow as those is exempt.
	logEntriesPerSecond = 5
)

// Period is a series of slow responses whose longest wait was the same. Nodes exchange it as JSON.
type Period struct {
	Wait Wait
	// Began and Ended are relative to the call of Recorder.Periods, and therefore negative.
	Began, Ended time.Duration
	Responses    int

	// The rest describes the slowest response.
	Example Command
	Times   Times
	Cause   string // see Response.Cause
	Culprits
	Throttling Throttling `json:",omitzero"`

	slowest        span
	inLongCommands time.Duration // the part of slowest that all suspects cover
	settled        bool          // no further Activity can concern it
}

// Period describes a command that is still running. A follower can apply a long entry, and reply, before its leader has.
func (c LongCommand) Period() Period {
	p := Period{Wait: Execution, Began: -c.Took, Responses: 1, Example: c.Command}
	p.Command, p.Times[Execution] = c, c.Took
	return p
}

// rank orders periods by their slowest response and their age.
func (p *Period) rank(now time.Duration) float64 {
	return math.Log2(float64(p.Times.Total())) - float64(now-p.Ended)/float64(rankHalfLife)
}

// export returns the period as Recorder.Periods describes it.
func (p *Period) export(now time.Duration) Period {
	exported := *p
	exported.Began -= now
	exported.Ended -= now
	if p.inLongCommands < p.Times[p.Wait]/3 { // on a busy machine, any command can lose its CPU for a moment
		exported.Command = LongCommand{}
	}
	return exported
}

// logQuota limits the entries of one wait in the slow log.
type logQuota struct {
	since   time.Duration
	entries int
	slowest time.Duration
}

func (q *logQuota) take(took, now time.Duration) bool {
	if q.entries == 0 || now-q.since >= time.Second {
		*q = logQuota{since: now}
	}
	if q.entries >= logEntriesPerSecond && took < 2*q.slowest {
		return false
	}
	q.entries++
	q.slowest = max(q.slowest, took)
	return true
}

// Recorder holds a node's statistics and its periods of slow responses. It is safe for concurrent use. The zero value is empty.
type Recorder struct {
	mu struct {
		lock.Leaf
		meters   []*Meter
		periods  [Count][]*Period // oldest first
		quotas   [Count]logQuota
		trips    [classes]roundTrips
		commands ring[LongCommand]
		activity ring[Activity]

		throttling throttlingSamples
	}
}

// NewMeter returns a meter that is included in Stats.
func (rec *Recorder) NewMeter() *Meter {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	m := &Meter{}
	rec.mu.meters = append(rec.mu.meters, m)
	return m
}

// Stats returns the sum over all meters.
func (rec *Recorder) Stats() (sum Stats) {
	rec.mu.Lock()
	meters := rec.mu.meters
	rec.mu.Unlock()
	for _, m := range meters {
		m.addTo(&sum)
	}
	return sum
}

// Thresholds are the response times from which Recorder.NoteSlow acts.
type Thresholds struct {
	Period time.Duration
	Log    time.Duration // 0 if waits are not logged
}

// NoteSlow records a response that NeedsReport, as far as it is charged. It returns the longest wait, and whether the response belongs
// in the slow log. Ordinary round trips do not count. example is called rarely, and must not take a lock.
func (rec *Recorder) NoteSlow(r *Response, limits Thresholds, example func() Command) (longest Wait, log bool) {
	now, took := r.Charged, r.Charged-r.Arrived
	isFirstReport := r.reported == 0
	r.reported = took

	rec.mu.Lock()
	defer rec.mu.Unlock()
	unusual := r.Times()
	if rec.mu.trips[r.Class].isOrdinary(unusual.Remote()) {
		unusual[Quorum], unusual[Leader] = 0, 0
	}
	longest = unusual.Longest()
	if unusual.Total() < limits.Period {
		return longest, false
	}

	p := rec.periodLocked(longest, r.Arrived, now)
	p.Began, p.Ended = min(p.Began, r.Arrived), max(p.Ended, now)
	if isFirstReport || p.Responses == 0 {
		p.Responses++
	}
	if took > p.Times.Total() {
		p.Example, p.Times, p.Cause = example(), r.Times(), r.Cause
		p.Culprits, p.slowest, p.settled = Culprits{}, span{r.Arrived, now}, false
		p.inLongCommands, p.Throttling = 0, rec.mu.throttling.before(p.slowest)
		for i := range rec.mu.commands.items {
			p.suspect(&rec.mu.commands.items[i])
		}
	}
	if longest == Execution || limits.Log == 0 || unusual.Total() < limits.Log {
		return longest, false
	}
	return longest, rec.mu.quotas[longest].take(took, now)
}

// periodLocked returns the period that a slow response joins. A new one may replace the one with the lowest rank.
func (rec *Recorder) periodLocked(w Wait, arrived, now time.Duration) *Period {
	list := rec.mu.periods[w]
	if len(list) > 0 {
		p := list[len(list)-1]
		if arrived-p.Ended < maxPeriodGap && now-p.Began < maxPeriodLength+p.Times.Total() {
			return p
		}
	}
	if len(list) == maxPeriods {
		lowest := slices.MinFunc(list, func(a, b *Period) int { return cmp.Compare(a.rank(now), b.rank(now)) })
		list = slices.DeleteFunc(list, func(p *Period) bool { return p == lowest })
	}
	p := &Period{Wait: w, Began: now, Ended: now}
	rec.mu.periods[w] = append(list, p)
	return p
}

// Periods returns the recent periods, the worst first.
func (rec *Recorder) Periods(now time.Duration) (periods []Period) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	rec.explainLocked(now)
	for _, list := range rec.mu.periods {
		for _, p := range list {
			if now-p.Ended < maxPeriodAge {
				periods = append(periods, p.export(now))
			}
		}
	}
	slices.SortStableFunc(periods, func(a, b Period) int { return cmp.Compare(b.rank(0), a.rank(0)) })
	return periods
}

// Forget removes the periods of a wait, and the commands that might have explained further ones.
func (rec *Recorder) Forget(w Wait) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	rec.mu.periods[w] = nil
	rec.mu.commands = ring[LongCommand]{}
}

// SlowLogCleared removes all keys, so that clearing the slow log erases them from memory. It also renews the log's quotas.
func (rec *Recorder) SlowLogCleared() {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	for _, list := range rec.mu.periods {
		for _, p := range list {
			p.Example.Key, p.Command.Key = nil, nil
		}
	}
	rec.mu.commands = ring[LongCommand]{}
	rec.mu.quotas = [Count]logQuota{}
}
