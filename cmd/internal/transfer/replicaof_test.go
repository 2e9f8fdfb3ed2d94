package transfer

import (
	"errors"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"

	"github.com/larder-db/larder/internal/psync"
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

// resumes reports whether one call of reconcile starts an import job.
func resumes(leader *unreachableLeader, s *Successor) bool {
	before := leader.dials.Load()
	s.reconcile()
	s.jobs.Wait()
	return leader.dials.Load() > before
}

// TestNoImportResumesDuringReplicaOfNoOne checks that an unfinished import is not resumed while REPLICAOF NO ONE runs, because the job
// would switch import-mode on again. It is resumed if the command fails.
func TestNoImportResumesDuringReplicaOfNoOne(t *testing.T) {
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

// TestNoImportResumesFromOutdatedProgress checks that an import is not resumed if its job finishes just after reconcile has read the
// stored progress.
func TestNoImportResumesFromOutdatedProgress(t *testing.T) {
	leader, s := newUnreachableLeader(t)
	s.mu.job = &importJob{}
	leader.onImport.Store(new(func() { leader.progress, s.mu.job = "", nil }))
	if resumes(leader, s) {
		t.Error("an import was resumed after its end")
	}
}

// TestNoImportResumesAcrossATakeOver checks that an import is not resumed if REPLICAOF NO ONE runs completely just after reconcile has
// read the stored progress.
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

// TestANewImportResumesWhereAnEarlierOneFailed checks that an import that cannot continue is tried only once, but that a later import
// from the same source is still resumed. While they copy, both have the same stored progress.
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
