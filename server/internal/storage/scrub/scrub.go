package scrub

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/work"
)

const (
	scrubFile = datadir.IdentityFile + "-scrub" // the name makes it part of the node's data (IsData)

	scrubPollInterval = time.Minute
	scrubSaveInterval = time.Minute
	firstScrubDelay   = time.Hour // after the start of a node that has never scrubbed
	scrubLateFactor   = 3         // of scrub-interval

	// minScheduledRest is the shortest sleep of a scheduled scrub. Shorter rests add up, because each wake-up costs CPU
	// time on other threads, which the meter does not see.
	minScheduledRest = time.Second
)

// scrubState is the content of scrubFile.
type scrubState struct {
	Since   time.Time             `json:"since"` // when the node first ran with scrubbing
	Files   filePass              `json:"files"`
	Digests map[uint32]digestPass `json:"digests"` // by shard
}

// scrubPass is the state that both kinds of passes have.
type scrubPass struct {
	Running      bool      `json:"running,omitempty"`
	Begun        time.Time `json:"begun,omitzero"`
	Completed    time.Time `json:"completed,omitzero"`
	Findings     int64     `json:"findings,omitempty"`      // of the running pass
	LastFindings int64     `json:"last_findings,omitempty"` // of the last complete pass
	Problem      string    `json:"problem,omitempty"`

	Unverified     int64 `json:"unverified,omitempty"`      // files that the running pass has skipped
	LastUnverified int64 `json:"last_unverified,omitempty"` // files that the last complete pass has skipped
}

// recheckDelay is how soon a pass that has found or skipped something is repeated.
const recheckDelay = time.Hour

// isDue reports whether the pass should run now, given the time at which the first one is due.
func (p *scrubPass) isDue(now, first time.Time, interval time.Duration) bool {
	switch {
	case interval == 0:
		return false
	case p.Running || p.Begun.After(now): // the clock has been set back
		return true
	case p.Begun.IsZero():
		return !now.Before(first)
	case p.LastFindings+p.LastUnverified > 0 && now.Sub(p.Completed) >= recheckDelay:
		return true
	}
	return now.Sub(p.Begun) >= interval
}

func (p *scrubPass) begin(now time.Time) {
	p.Running, p.Begun = true, now
	p.Findings, p.Unverified = 0, 0
}

func (p *scrubPass) complete(now time.Time) {
	if p.Findings == 0 && p.Unverified == 0 {
		p.Problem = ""
	}
	p.Running, p.Completed, p.LastFindings, p.Findings = false, now, p.Findings, 0
	p.LastUnverified, p.Unverified = p.Unverified, 0
}

// Scrubber is the state of a node's scrubbing. It implements control.Scrubber.
type Scrubber struct {
	Options
	node           Node
	files, digests scrubRequests

	saveMu lock.Leaf // held while scrubFile is replaced
	mu     struct {
		lock.Leaf
		scrubState
		savedAt     time.Time
		unsaved     bool
		requestedAt time.Time // of the last request since the node started
	}
}

// scrubRequests counts the requests for one of the goroutines.
type scrubRequests struct {
	wake            chan struct{}
	received, ended atomic.Int64
}

func (r *scrubRequests) pending() bool { return r.received.Load() != r.ended.Load() }

// Open returns a Scrubber with the progress that is saved in the data directory.
func Open(node Node, o Options) *Scrubber {
	s := &Scrubber{Options: o, node: node}
	s.files.wake, s.digests.wake = make(chan struct{}, 1), make(chan struct{}, 1)
	text, err := os.ReadFile(filepath.Join(s.Config.Load().Dir, scrubFile))
	if err != nil || json.Unmarshal(text, &s.mu.scrubState) != nil {
		s.mu.scrubState = scrubState{Since: time.Now()}
	}
	if s.mu.Digests == nil {
		s.mu.Digests = map[uint32]digestPass{}
	}
	s.mu.savedAt = time.Now()
	return s
}

// VerifyFiles verifies the node's files whenever that is due or requested, until ctx ends.
func (s *Scrubber) VerifyFiles(ctx context.Context) { s.runScrubs(ctx, &s.files, s.scrubFiles) }

// CompareReplicas compares the replicas of the shards that the node leads whenever that is due or requested, until ctx
// ends.
func (s *Scrubber) CompareReplicas(ctx context.Context) {
	s.runScrubs(ctx, &s.digests, s.compareShards)
}

// state returns the current state, without the passes of the shards.
func (s *Scrubber) state() scrubState {
	s.mu.Lock()
	defer s.mu.Unlock()
	return scrubState{Since: s.mu.Since, Files: s.mu.Files}
}

// firstDue returns when the first pass is due.
func (s *scrubState) firstDue(interval time.Duration) time.Time {
	return s.Since.Add(min(interval, firstScrubDelay))
}

// updateScrub changes the state, and saves it unless that was done recently.
func (s *Scrubber) updateScrub(change func(*scrubState)) {
	s.mu.Lock()
	change(&s.mu.scrubState)
	s.mu.unsaved = true
	due := time.Since(s.mu.savedAt) >= scrubSaveInterval
	s.mu.Unlock()
	if due {
		s.saveScrub()
	}
}

// saveScrub writes scrubFile, if the state has changed.
func (s *Scrubber) saveScrub() {
	local := s.node.Shards()
	s.mu.Lock()
	state, unsaved := s.mu.scrubState, s.mu.unsaved
	state.Digests = maps.Clone(state.Digests)
	s.mu.savedAt, s.mu.unsaved = time.Now(), false
	s.mu.Unlock()
	if !unsaved {
		return
	}
	kept := make(map[uint32]digestPass, len(local))
	for _, sh := range local {
		kept[sh.ID] = state.Digests[sh.ID]
	}
	state.Digests = kept
	text, err := json.Marshal(state)
	s.saveMu.Lock()
	defer s.saveMu.Unlock()
	if err = errors.Join(err, config.ReplaceFile(filepath.Join(s.Config.Load().Dir, scrubFile), string(text))); err != nil {
		s.Log.Debug("cannot save the scrub's progress", "error", err)
	}
}

// Start starts a scrub of the node's files, and of the shards that it leads. One in progress starts over.
func (s *Scrubber) Start() {
	s.mu.Lock()
	s.mu.requestedAt = time.Now()
	s.mu.Unlock()
	for _, r := range []*scrubRequests{&s.files, &s.digests} {
		r.received.Add(1)
		background.Signal(r.wake)
	}
}

// Status returns the status of the node's scrubbing.
func (s *Scrubber) Status() status.ScrubStatus {
	interval := s.Config.Load().ScrubInterval
	requested, state := s.files.pending() || s.digests.pending(), s.state() // in this order, the results of an ended request are included
	files, since := state.Files, state.Since
	current := status.ScrubStatus{
		Running: requested || files.Running && interval > 0, Requested: requested,
		DamagedFiles: max(files.Findings, files.LastFindings), Problem: files.Problem,
		UnverifiedFiles: max(files.Unverified, files.LastUnverified),
	}
	if !files.Completed.IsZero() {
		current.Verified, since = files.Completed.UnixMilli(), files.Completed
	}
	current.Late = interval > 0 && time.Since(since)/scrubLateFactor > interval
	uncompared := false
	for _, sh := range s.node.Shards() {
		pass := s.digestPass(sh.ID)
		current.Running = current.Running || pass.Running && interval > 0 && sh.Group.CanRead()
		current.Mismatches += max(pass.Findings, pass.LastFindings)
		if current.Problem == "" {
			current.Problem = pass.Problem
		}
		if comparesHere(sh) && s.isRequestedAfter(pass.Completed) {
			current.UncomparedShards++
		}
		if at := pass.Completed.UnixMilli(); pass.Completed.IsZero() {
			uncompared = true
		} else if current.Compared == 0 || at < current.Compared {
			current.Compared = at
		}
	}
	if uncompared {
		current.Compared = 0
	}
	return current
}

// isRequestedAfter reports whether a scrub has been requested after t.
func (s *Scrubber) isRequestedAfter(t time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.requestedAt.After(t)
}

// errScrubInterrupted ends a pass because of a newer request, or because scrubbing has been disabled.
var errScrubInterrupted = errors.New("the scrub was interrupted")

// scrubRun is one run of a scrubbing goroutine: scheduled, or for the requests received so far.
type scrubRun struct {
	scrubber  *Scrubber
	requests  *scrubRequests
	received  int64
	requested bool
	owedRest  time.Duration // less than minScheduledRest between calls of rest
	task      *work.Task
}

// runScrubs calls scrub once per poll interval and after each request, until ctx ends.
func (s *Scrubber) runScrubs(ctx context.Context, requests *scrubRequests, scrub func(context.Context, *scrubRun)) {
	defer s.saveScrub()
	for range background.Every(ctx, scrubPollInterval, requests.wake) {
		r := &scrubRun{scrubber: s, requests: requests, received: requests.received.Load(), requested: requests.pending(), task: s.node.NewTask(work.Scrub)}
		scrub(ctx, r)
		s.saveScrub()
		if requests.ended.Store(r.received); requests.pending() {
			background.Signal(requests.wake)
		}
	}
}

// rest sleeps as the background share of the CPUs demands. A scheduled run uses far less than even the smallest share: it
// sleeps in proportion to the CPU time used, and at least for minRest.
func (r *scrubRun) rest(ctx context.Context, bytes int, cpu, minRest time.Duration) error {
	if r.requested {
		r.task.StepBytes(bytes)
	} else {
		r.owedRest += max(r.task.EndRound(cpu, bytes), minRest)
	}
	if r.owedRest < minScheduledRest && !r.interrupted() {
		return context.Cause(ctx)
	}
	timer := time.NewTimer(r.owedRest)
	r.owedRest = 0
	defer timer.Stop()
	for !r.interrupted() {
		select {
		case <-timer.C:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-r.requests.wake:
		}
	}
	return errScrubInterrupted
}

// interrupted reports whether a newer request has arrived, or scheduled scrubbing has been disabled.
func (r *scrubRun) interrupted() bool {
	return r.requests.received.Load() != r.received || !r.requested && r.scrubber.Config.Load().ScrubInterval == 0
}

// cpuMeter measures the CPU time of the goroutine that has started it.
type cpuMeter struct {
	disabled bool
	last     time.Duration
}

// startCPUMeter locks the goroutine to its thread until the meter is stopped.
func (s *Scrubber) startCPUMeter() *cpuMeter {
	runtime.LockOSThread()
	m := &cpuMeter{disabled: s.Simulated} // a simulation must not depend on the machine
	m.lap()
	return m
}

// lap returns the CPU time since the last call.
func (m *cpuMeter) lap() time.Duration {
	var now unix.Timespec
	if m.disabled || unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &now) != nil {
		return 0
	}
	before := m.last
	m.last = time.Duration(now.Nano())
	return m.last - before
}

func (m *cpuMeter) stop() { runtime.UnlockOSThread() }
