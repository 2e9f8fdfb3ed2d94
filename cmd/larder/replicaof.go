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

// successor is REPLICAOF: what larder import does from outside, the node that leads does by itself. Another node may lead soon, or
// this one be started anew. So the log has the source and the progress, and the next leader continues.
type successor struct {
	srv    importingServer
	config *config.Config
	log    *slog.Logger
	jobs   sync.WaitGroup

	mu struct {
		lock.Leaf
		ended bool
		job   *following
		lost  string // progress from which nobody can go on

		// Calls of TakeOver. look starts no job if it overlaps with one: the job would switch import-mode on again.
		takeOversBegun, takeOversEnded int
	}
}

// importingServer is what a successor uses of a server.Server.
type importingServer interface {
	Import() (progress string, leads bool)
	Dial() (net.Conn, error)
	Stopping() <-chan struct{}
}

// following is a server being followed.
type following struct {
	address string
	finish  context.CancelFunc // does what has come, and that is the end
	abort   context.CancelFunc // leaves it to the next leader
	begin   func()             // closes begun
	begun   chan struct{}      // closed once the source's data is on its way, or the client has an error
	done    chan struct{}
	err     error // once done is closed

	// stored is set once the server has stored progress of this import. From then on the job only resumes, and missing progress means that
	// the import was given up.
	stored atomic.Bool
}

func (f *following) hasBegun() bool {
	select {
	case <-f.begun:
		return true
	default:
		return false
	}
}

// of is server.Options.Successor.
func (s *successor) of(srv *server.Server) session.Successor {
	s.srv = srv
	return s
}

const (
	leaderLook   = time.Second
	followAgain  = 5 * time.Second
	startPause   = 5 * time.Second // what is wrong with a source mostly shows by then
	takeOverTime = time.Minute
)

// attend goes on with what other leaders have begun, until the server ends.
func (s *successor) attend() {
	tick := time.NewTicker(leaderLook)
	defer tick.Stop()
	for ended := false; !ended; {
		select {
		case <-tick.C:
			s.look()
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

// look sees to it that the node follows a server if it leads, and only then.
func (s *successor) look() {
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
		s.beginLocked(strings.TrimPrefix(at, redisScheme), false)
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
		job = s.beginLocked(address, true)
	case job.address != address:
		s.mu.Unlock()
		return fmt.Errorf("this server follows %s: end that with REPLICAOF NO ONE first", job.address)
	default:
		s.mu.Unlock()
		return session.ErrFollowed
	}
	s.mu.Unlock()
	select {
	case <-job.done:
		return job.err
	case <-job.begun:
	case <-time.After(startPause):
		job.begin()
	}
	return nil
}

// isGivenUp reports whether CONFIG SET import-mode no or FLUSHALL has deleted the job's progress.
func (s *successor) isGivenUp(job *following) bool {
	if !job.stored.Load() {
		return false
	}
	progress, _ := s.srv.Import()
	return progress == ""
}

// endGivenUp ends a job that has not noticed yet that its import was given up.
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
	case <-time.After(takeOverTime):
		return fmt.Errorf("the import from %s was given up, but has not ended yet: try again", job.address)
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
		if errors.Is(job.err, transfer.ErrRefused) { // it had not begun, or could not go on: then the old server may be dead
			return s.giveUp()
		}
		return job.err
	case <-time.After(takeOverTime):
		return errors.New("what has come is still being done: INFO replication shows how far that is")
	}
}

// giveUp ends an import as it is.
func (s *successor) giveUp() error {
	if progress, _ := s.srv.Import(); progress == "" {
		return nil
	}
	return transfer.GiveUp(s.target(), thisServer)
}

// thisServer is its name in errors.
const thisServer = "this server"

func (s *successor) target() *transfer.Dialer { return &transfer.Dialer{Through: s.srv.Dial} }

func (s *successor) beginLocked(address string, asked bool) *following {
	finish, end := context.WithCancel(context.Background())
	abort, leave := context.WithCancel(context.Background())
	job := &following{address: address, finish: end, abort: func() { leave(); end() }, begun: make(chan struct{}), done: make(chan struct{})}
	job.begin = sync.OnceFunc(func() { close(job.begun) })
	if !asked {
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
		job.err = s.follow(job, finish, abort)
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

// follow does so until it is told to end, or cannot go on.
func (s *successor) follow(job *following, finish, abort context.Context) error {
	comes := sync.OnceFunc(func() {
		s.log.Info("another server is followed", "source", job.address)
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
						comes()
					}
				},
			},
			From: job.address, Source: transfer.Dialer{User: v.MasterUser, Password: v.MasterAuth}, Spool: ".",
			Within: true, Resumes: job.stored.Load(), Stays: job.hasBegun,
			Following: func(transfer.Behind) { comes() },
		}.Run(finish, abort)
		switch {
		case abort.Err() != nil:
			return nil
		case err == nil:
			if done.Missed != nil {
				s.log.Warn("what the source did last may be missing, since it could not be reached at the end", "error", done.Missed)
			}
			s.log.Info("this server has taken over", "from", job.address, "keys", done.Keys, "commands", done.Commands, "offset", done.Offset)
			return nil
		}
		if errors.Is(err, transfer.ErrForbidden) {
			err = fmt.Errorf("%w; larder import --by scan %s copies it key by key", err, redisScheme+job.address)
		}
		s.log.Warn("the other server is not followed", "source", job.address, "error", err)
		if progress, _ := s.srv.Import(); progress == "" {
			if job.stored.Load() && s.config.Load().ImportMode { // FLUSHALL has given the import up, and no key would expire any more
				err = errors.Join(err, transfer.GiveUp(s.target(), thisServer))
			}
			return err
		}
		if !job.hasBegun() || !transfer.MayGoOn(err) || finish.Err() != nil {
			return err
		}
		job.stored.Store(true)
		select {
		case <-time.After(followAgain):
		case <-finish.Done():
		}
	}
}
