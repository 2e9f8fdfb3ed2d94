package transfer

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

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/psync"
	"github.com/larder-db/larder/server"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/session"
)

// Successor implements REPLICAOF: the leader runs the same import that larder import runs from outside. The source and
// the progress are stored in the log, so the import resumes after a leader change or a restart.
//
// Package server does not depend on this package, so a program that embeds a server enables REPLICAOF like this:
//
//	successor := transfer.NewSuccessor(c, log)
//	srv, err := server.StartWith(ctx, c, log, server.Options{Successor: successor.Attach})
//	if err != nil {
//		return err
//	}
//	var wg sync.WaitGroup
//	wg.Go(successor.Run)
//	defer wg.Wait()
//	return srv.Wait()
type Successor struct {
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

// importingServer is the part of server.Server that a Successor uses.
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

// NewSuccessor returns a Successor for one server, which must use the same configuration.
func NewSuccessor(c *config.Config, log *slog.Logger) *Successor {
	return &Successor{config: c, log: log}
}

// Attach is the function for server.Options.Successor.
func (s *Successor) Attach(srv *server.Server) session.Successor {
	s.srv = srv
	return s
}

const (
	reconcileInterval = time.Second
	importRetryDelay  = 5 * time.Second
	importStartWait   = 5 * time.Second // most problems with a source show within this time
	takeOverTimeout   = time.Minute
)

// Run resumes a stored import whenever this node becomes the leader. Call it once the server has started. When the server
// stops, Run aborts the running import, waits for it, and returns.
func (s *Successor) Run() {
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
func (s *Successor) reconcile() {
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
	if at, within := strings.CutSuffix(stage.Source, WithinMark); within {
		s.startJobLocked(strings.TrimPrefix(at, redisScheme), false)
	}
}

const redisScheme = "redis://"

// Follow implements session.Successor.
func (s *Successor) Follow(host string, port int) error {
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
func (s *Successor) isGivenUp(job *importJob) bool {
	if !job.stored.Load() {
		return false
	}
	progress, _ := s.srv.Import()
	return progress == ""
}

// endGivenUp stops a job that has not yet noticed that its import was abandoned.
func (s *Successor) endGivenUp() error {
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
func (s *Successor) TakeOver() error {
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
		if errors.Is(job.err, ErrRefused) { // the import did not start or could not resume; the source may be dead
			return s.giveUp()
		}
		return job.err
	case <-time.After(takeOverTimeout):
		return errors.New("received commands are still being applied: see INFO replication for the progress")
	}
}

// giveUp abandons the stored import, if any, and keeps the data imported so far.
func (s *Successor) giveUp() error {
	if progress, _ := s.srv.Import(); progress == "" {
		return nil
	}
	return GiveUp(s.target(), thisServer)
}

// thisServer is the target's name in error messages.
const thisServer = "this server"

func (s *Successor) target() *Dialer { return &Dialer{Through: s.srv.Dial} }

// startJobLocked starts an import from address. requested is true for a REPLICAOF command, and false when a stored
// import is resumed.
func (s *Successor) startJobLocked(address string, requested bool) *importJob {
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
func (s *Successor) runJob(job *importJob, finish, abort context.Context) error {
	markStarted := sync.OnceFunc(func() {
		s.log.Info("replicating from the source", "source", job.address)
		job.stored.Store(true)
		job.begin()
	})
	for {
		v := s.config.Load()
		done, err := Follow{
			Import: Import{
				Path: redisScheme + job.address, To: thisServer, Dialer: *s.target(), Existing: Refuse,
				Progress: func(step string, _, _ uint64, _ int64) {
					if step != Awaits {
						markStarted()
					}
				},
				Warn: func(text string) {
					s.log.Warn("the search indexes differ from the source's", "source", job.address, "detail", text)
				},
			},
			From: job.address, Source: Dialer{User: v.MasterUser, Password: v.MasterAuth}, Spool: v.Dir,
			Within: true, Resumes: job.stored.Load(), Stays: job.hasBegun,
			Following: func(Behind) { markStarted() },
		}.Run(finish, abort)
		switch {
		case abort.Err() != nil:
			return nil
		case err == nil:
			if done.Missed != nil {
				s.log.Warn("the source's last writes may be missing, because it was unreachable at the end", "error", done.Missed)
			}
			for _, text := range done.FeedWarnings {
				s.log.Warn("the change feeds differ from the source's", "source", job.address, "detail", text)
			}
			s.log.Info("took over from the source", "from", job.address, "keys", done.Keys, "commands", done.Commands, "offset", done.Offset)
			return nil
		}
		if errors.Is(err, psync.ErrForbidden) {
			err = fmt.Errorf("%w; larder import --by scan %s copies it key by key", err, redisScheme+job.address)
		}
		s.log.Warn("replication from the source failed", "source", job.address, "error", err)
		if progress, _ := s.srv.Import(); progress == "" {
			// FLUSHALL abandoned the import; disable import-mode so that keys expire
			if job.stored.Load() && s.config.Load().ImportMode {
				err = errors.Join(err, GiveUp(s.target(), thisServer))
			}
			return err
		}
		if !job.hasBegun() || !MayGoOn(err) || finish.Err() != nil {
			return err
		}
		job.stored.Store(true)
		select {
		case <-time.After(importRetryDelay):
		case <-finish.Done():
		}
	}
}
