package transfer

import (
	"errors"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"

	"github.com/larder-db/larder/psync"
	"github.com/larder-db/larder/server/config"
)

// unreachableLeader is a leader with an unfinished REPLICAOF. It refuses every connection.
type unreachableLeader struct {
	progress string
	dials    atomic.Int64
	// onDial and onImport run once, within the next call of Dial or Import.
	onDial, onImport atomic.Pointer[func()]
}

func runOnce(hook *atomic.Pointer[func()]) {
	if f := hook.Swap(nil); f != nil {
		(*f)()
	}
}

func (l *unreachableLeader) Import() (string, bool) {
	defer runOnce(&l.onImport)
	return l.progress, true
}

func (l *unreachableLeader) Dial() (net.Conn, error) {
	l.dials.Add(1)
	runOnce(&l.onDial)
	return nil, errors.New("refused")
}

func (l *unreachableLeader) Stopping() <-chan struct{} { return nil }

func newUnreachableLeader(t *testing.T) (*unreachableLeader, *Successor) {
	t.Helper()
	c, _, err := config.Load(config.Options{})
	if err != nil {
		t.Fatal(err)
	}
	stage := psync.Stage{Source: "redis://127.0.0.1:1" + WithinMark}
	leader := &unreachableLeader{progress: stage.String()}
	return leader, &Successor{srv: leader, config: c, log: slog.New(slog.DiscardHandler)}
}

// resumes reports whether a look starts a job.
func resumes(leader *unreachableLeader, s *Successor) bool {
	before := leader.dials.Load()
	s.reconcile()
	s.jobs.Wait()
	return leader.dials.Load() > before
}

// TestNoImportResumesWhileItIsGivenUp: such a job would switch import-mode on again after REPLICAOF NO ONE.
func TestNoImportResumesWhileItIsGivenUp(t *testing.T) {
	leader, s := newUnreachableLeader(t)
	leader.onDial.Store(new(func() {
		if resumes(leader, s) {
			t.Error("the import was resumed during REPLICAOF NO ONE")
		}
	}))
	if err := s.TakeOver(); err == nil {
		t.Fatal("REPLICAOF NO ONE succeeded without a connection")
	}
	if !resumes(leader, s) {
		t.Error("the import was not resumed after REPLICAOF NO ONE had failed")
	}
}

// TestNoImportResumesFromOutdatedProgress: the job ends the import just after the look has read its progress.
func TestNoImportResumesFromOutdatedProgress(t *testing.T) {
	leader, s := newUnreachableLeader(t)
	s.mu.job = &importJob{}
	leader.onImport.Store(new(func() { leader.progress, s.mu.job = "", nil }))
	if resumes(leader, s) {
		t.Error("an import was resumed after its end")
	}
}

// TestNoImportResumesAcrossATakeOver: REPLICAOF NO ONE begins and ends just after the look has read the progress.
func TestNoImportResumesAcrossATakeOver(t *testing.T) {
	leader, s := newUnreachableLeader(t)
	leader.onImport.Store(new(func() {
		leader.progress = ""
		if err := s.TakeOver(); err != nil {
			t.Error(err)
		}
	}))
	if resumes(leader, s) {
		t.Error("an import was resumed after REPLICAOF NO ONE")
	}
}

// TestANewImportResumesWhereAnEarlierOneFailed: all imports from one source have the same progress while they copy.
func TestANewImportResumesWhereAnEarlierOneFailed(t *testing.T) {
	leader, s := newUnreachableLeader(t)
	copying := leader.progress
	if !resumes(leader, s) || resumes(leader, s) {
		t.Fatal("an import that cannot continue must be tried exactly once")
	}
	leader.progress = ""
	s.reconcile()
	leader.progress = copying
	if !resumes(leader, s) {
		t.Error("the new import was not resumed")
	}
}
