package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/cmd/transfer"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/psync"
	"github.com/larder-db/larder/server"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/session"
)

// successor implements REPLICAOF: the leader runs the same import that larder import runs from outside. The source and
// the progress are stored in the log, so the import resumes after a leader change or a restart.
type successor struct {
	srv    importingServer
	config *config.Config
	log    *slog.Logger
	jobs   sync.WaitGroup

	mu struct {
		lock.Leaf
		ended bool
		job   *importJob
		lost  string // the stored progress of an import that failed and must not be resumed

		// These count the calls of TakeOver. reconcile starts no job if it overlaps with one, because the job would
		// enable import-mode again.
		takeOversBegun, takeOversEnded int
	}
}

// importingServer is the part of server.Server that a successor uses.
type importingServer interface {
	Import() (progress string, leads bool)
	Dial() (net.Conn, error)
	Stopping() <-chan struct{}
}

// importJob is a running import from one source.
type importJob struct {
	address string
	finish  context.CancelFunc // applies the received commands, then ends the import
	abort   context.CancelFunc // stops the job, and leaves the import to the next leader
	begin   func()             // closes begun
	begun   chan struct{}      // closed once the source's data is arriving, or REPLICAOF has stopped waiting for an error
	done    chan struct{}
	err     error // valid once done is closed

	// stored is set once the server has stored progress for this import. From then on the job only resumes, and missing
	// progress means that the import was abandoned.
	stored atomic.Bool
}

func (f *importJob) hasBegun() bool {
	select {
	case <-f.begun:
		return true
	default:
		return false
	}
}

// attach is the function for server.Options.Successor.
func (s *successor) attach(srv *server.Server) session.Successor {
	s.srv = srv
	return s
}

const (
	reconcileInterval = time.Second
	importRetryDelay  = 5 * time.Second
	importStartWait   = 5 * time.Second // most problems with a source show within this time
	takeOverTimeout   = time.Minute
)

// run calls reconcile periodically until the server stops. It then aborts the job and waits for it.
func (s *successor) run() {
	tick := time.NewTicker(reconcileInterval)
	defer tick.Stop()
	for ended := false; !ended; {
		select {
		case <-tick.C:
			s.reconcile()
		case <-s.srv.Stopping():
			ended = true
		}
	}
	s.mu.Lock()
	s.mu.ended = true
	job := s.mu.job
	s.mu.Unlock()
	if job != nil {
		job.abort()
	}
	s.jobs.Wait()
}

// reconcile resumes a stored import if this node is the leader, and aborts the job if it is not.
func (s *successor) reconcile() {
	s.mu.Lock()
	job, takeOvers := s.mu.job, s.mu.takeOversEnded
	s.mu.Unlock()
	progress, leads := s.srv.Import() // read second, so that it is not older than the end of the last job
	if job != nil {
		if !leads {
			job.abort()
		}
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if progress == "" {
		s.mu.lost = "" // a later import may have the same progress
		return
	}
	if !leads || s.mu.job != nil || s.mu.takeOversBegun != takeOvers || progress == s.mu.lost {
		return
	}
	stage, err := psync.ParseStage(progress)
	if err != nil {
		return
	}
	if at, within := strings.CutSuffix(stage.Source, transfer.WithinMark); within {
		s.startJobLocked(strings.TrimPrefix(at, redisScheme), false)
	}
}

const redisScheme = "redis://"

// Follow implements session.Successor.
func (s *successor) Follow(host string, port int) error {
	address := net.JoinHostPort(host, strconv.Itoa(port))
	if err := s.endGivenUp(); err != nil {
		return err
	}
	s.mu.Lock()
	job := s.mu.job
	switch {
	case job == nil:
		job = s.startJobLocked(address, true)
	case job.address != address:
		s.mu.Unlock()
		return fmt.Errorf("this server is replicating %s: run REPLICAOF NO ONE first", job.address)
	default:
		s.mu.Unlock()
		return session.ErrFollowed
	}
	s.mu.Unlock()
	select {
	case <-job.done:
		return job.err
	case <-job.begun:
	case <-time.After(importStartWait):
		job.begin()
	}
	return nil
}

// isGivenUp reports whether CONFIG SET import-mode no or FLUSHALL has deleted the job's progress.
func (s *successor) isGivenUp(job *importJob) bool {
	if !job.stored.Load() {
		return false
	}
	progress, _ := s.srv.Import()
	return progress == ""
}

// endGivenUp stops a job that has not yet noticed that its import was abandoned.
func (s *successor) endGivenUp() error {
	s.mu.Lock()
	job := s.mu.job
	s.mu.Unlock()
	if job == nil || !s.isGivenUp(job) {
		return nil
	}
	job.abort()
	select {
	case <-job.done:
		return nil
	case <-time.After(takeOverTimeout):
		return fmt.Errorf("the import from %s was abandoned, but has not stopped yet: try again", job.address)
	}
}

// TakeOver implements session.Successor.
func (s *successor) TakeOver() error {
	s.mu.Lock()
	job := s.mu.job
	s.mu.takeOversBegun++
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		s.mu.takeOversEnded++
		s.mu.Unlock()
	}()
	if job == nil {
		return s.giveUp() // another process may be the importer
	}
	job.finish()
	select {
	case <-job.done:
		if errors.Is(job.err, transfer.ErrRefused) { // the import did not start or could not resume; the source may be dead
			return s.giveUp()
		}
		return job.err
	case <-time.After(takeOverTimeout):
		return errors.New("received commands are still being applied: see INFO replication for the progress")
	}
}

// giveUp abandons the stored import, if any, and keeps the data imported so far.
func (s *successor) giveUp() error {
	if progress, _ := s.srv.Import(); progress == "" {
		return nil
	}
	return transfer.GiveUp(s.target(), thisServer)
}

// thisServer is the target's name in error messages.
const thisServer = "this server"

func (s *successor) target() *transfer.Dialer { return &transfer.Dialer{Through: s.srv.Dial} }

// startJobLocked starts an import from address. requested is true for a REPLICAOF command, and false when a stored
// import is resumed.
func (s *successor) startJobLocked(address string, requested bool) *importJob {
	finish, end := context.WithCancel(context.Background())
	abort, leave := context.WithCancel(context.Background())
	job := &importJob{address: address, finish: end, abort: func() { leave(); end() }, begun: make(chan struct{}), done: make(chan struct{})}
	job.begin = sync.OnceFunc(func() { close(job.begun) })
	if !requested {
		job.stored.Store(true)
		job.begin()
	}
	if s.mu.ended {
		job.err = errors.New("the server is stopping")
		close(job.done)
		return job
	}
	s.mu.job = job
	s.jobs.Go(func() {
		job.err = s.runJob(job, finish, abort)
		progress, _ := s.srv.Import()
		s.mu.Lock()
		s.mu.job, s.mu.lost = nil, ""
		if job.err != nil && abort.Err() == nil {
			s.mu.lost = progress
		}
		s.mu.Unlock()
		job.abort()
		close(job.done)
	})
	return job
}

// runJob runs the import, and retries after temporary errors, until it is finished, aborted or fails permanently.
func (s *successor) runJob(job *importJob, finish, abort context.Context) error {
	markStarted := sync.OnceFunc(func() {
		s.log.Info("replicating from the source", "source", job.address)
		job.stored.Store(true)
		job.begin()
	})
	for {
		v := s.config.Load()
		done, err := transfer.Follow{
			Import: transfer.Import{
				Path: redisScheme + job.address, To: thisServer, Dialer: *s.target(), Existing: transfer.Refuse,
				Progress: func(step string, _, _ uint64, _ int64) {
					if step != transfer.Awaits {
						markStarted()
					}
				},
			},
			From: job.address, Source: transfer.Dialer{User: v.MasterUser, Password: v.MasterAuth}, Spool: ".",
			Within: true, Resumes: job.stored.Load(), Stays: job.hasBegun,
			Following: func(transfer.Behind) { markStarted() },
		}.Run(finish, abort)
		switch {
		case abort.Err() != nil:
			return nil
		case err == nil:
			if done.Missed != nil {
				s.log.Warn("the source's last writes may be missing, because it was unreachable at the end", "error", done.Missed)
			}
			s.log.Info("took over from the source", "from", job.address, "keys", done.Keys, "commands", done.Commands, "offset", done.Offset)
			return nil
		}
		if errors.Is(err, transfer.ErrForbidden) {
			err = fmt.Errorf("%w; larder import --by scan %s copies it key by key", err, redisScheme+job.address)
		}
		s.log.Warn("replication from the source failed", "source", job.address, "error", err)
		if progress, _ := s.srv.Import(); progress == "" {
			// FLUSHALL abandoned the import; disable import-mode so that keys expire
			if job.stored.Load() && s.config.Load().ImportMode {
				err = errors.Join(err, transfer.GiveUp(s.target(), thisServer))
			}
			return err
		}
		if !job.hasBegun() || !transfer.MayGoOn(err) || finish.Err() != nil {
			return err
		}
		job.stored.Store(true)
		select {
		case <-time.After(importRetryDelay):
		case <-finish.Done():
		}
	}
}
