package archiver

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// A node stores a claim at backup-to before it writes there (backup/writer.go). Of two copies of a data directory, the first to store a claim keeps
// writing, and the other reports backup.ErrOtherWriter. A running node renews its claim, so that a snapshot of its disk is soon out of date.
// A snapshot that starts before then leaves the next renewal to the original.

const (
	claimInterval = time.Minute // between renewals
	// claimOverdue is the age from which a claim shows that its holder has stopped.
	claimOverdue = claimInterval + 15*time.Second
)

// claims serializes a node's claims.
type claims struct {
	gate   atomic.Pointer[claimGate]
	fileMu lock.Leaf // held while ClaimFile is replaced

	waitingSince atomic.Pointer[time.Time]       // nil until timeUntilOverdue is called
	published    atomic.Pointer[backup.Location] // the location at which publishPredecessor has succeeded
}

// claimGate admits one claim at a time to a backup location. Each location has its own, since a request to the previous one may hang.
type claimGate struct {
	to   string
	busy chan struct{}
}

// enter waits until no other claim at the location is in flight. The caller calls leave when its own claim is done.
func (c *claims) enter(ctx context.Context, to string) (leave func(), err error) {
	gate := c.gate.Load()
	for gate == nil || gate.to != to {
		c.gate.CompareAndSwap(gate, &claimGate{to, make(chan struct{}, 1)})
		gate = c.gate.Load()
	}
	select {
	case gate.busy <- struct{}{}:
		return func() { <-gate.busy }, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("backup-to is unresponsive: %w", context.Cause(ctx))
	}
}

// claim checks that no copy of the data directory has written to a location, and stores a new claim. A failure to store
// it is ignored, unless another writer or the end of ctx caused it. The caller has entered the gate of the location, whose name is to.
func (s *Service) claim(ctx context.Context, location *backup.Location, to string) error {
	dir, clusterID, nodeID := s.config.Load().Dir, s.node.ClusterID(), s.node.ID()
	ctx = backup.WithRetries(ctx, &backup.Retries{Brief: true}) // other writers wait at the gate
	last, err := loadClaim(dir)
	if err != nil {
		return err
	}
	if err := location.CheckClaim(ctx, clusterID, nodeID, last.Claim); err != nil {
		return err
	}
	s.publishPredecessor(ctx, location, clusterID, last)
	s.checkReplacement(ctx, location, clusterID)
	if last.mayBeHeldElsewhere(dir, clusterID, to) {
		if left := s.claims.timeUntilOverdue(last.Claim, s.node.Now()); left > 0 {
			return fmt.Errorf("%w: try again in %s", errAwaitsOriginal, left.Round(time.Second))
		}
	}
	token := backup.DatedToken(s.node.Now(), s.node.NewToken())
	next, err := s.claims.update(dir, func(c *savedClaim) bool {
		c.Claim = backup.Claim{Sequence: c.Sequence + 1, Token: token}
		c.Location, c.Cluster, c.Holder = to, clusterID, holderOf(dir)
		return true
	})
	if err != nil {
		s.log.Debug("cannot renew the claim at backup-to", "error", err)
		return nil // a full disk must not stop backups, and the last claim still holds
	}
	err = location.PutClaim(ctx, clusterID, nodeID, next.Claim)
	if errors.Is(err, backup.ErrOtherWriter) || ctx.Err() != nil {
		return err
	}
	return nil // a full bucket has to be opened to be pruned; the next write reports other failures
}

var errAwaitsOriginal = errors.New("the node has not stopped cleanly, or is a snapshot of one that still runs and renews its claim at backup-to")

// timeUntilOverdue returns how long the holder of a claim may still take to renew it. It trusts the claim's date only to shorten the wait.
func (c *claims) timeUntilOverdue(held backup.Claim, now time.Time) time.Duration {
	c.waitingSince.CompareAndSwap(nil, new(time.Now()))
	waited := time.Since(*c.waitingSince.Load())
	if date, isDated := held.Date(); isDated {
		waited = max(waited, now.Sub(date))
	}
	return claimOverdue - waited
}

// release records that this process no longer renews its claim. If that fails, a start on another machine waits for claimOverdue.
func (c *claims) release(dir string) {
	_, _ = c.update(dir, func(saved *savedClaim) bool {
		isOwn := saved.Holder == holderOf(dir)
		saved.Holder = ""
		return isOwn
	})
}

// RenewClaims renews the claim at backup-to until ctx ends.
func (s *Service) RenewClaims(ctx context.Context) {
	defer s.claims.release(s.config.Load().Dir)
	running, immediately := make(chan struct{}, 1), make(chan struct{}, 1)
	background.Signal(immediately)
	for range background.Every(ctx, claimInterval, immediately) {
		select {
		case running <- struct{}{}:
			go func() {
				defer func() { <-running }()
				if err := s.renewClaim(ctx); errors.Is(err, backup.ErrOtherWriter) {
					s.reportUnusableLocation(err)
				}
			}()
		default:
		}
	}
	select {
	case running <- struct{}{}:
	case <-time.After(background.RemoteStopTimeout):
	}
}

// renewClaim stores a new claim at backup-to, opening the location first if necessary. After backup.ErrOtherWriter it
// drops the cached location, so that all writers get that error.
func (s *Service) renewClaim(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(backup.WithRetries(ctx, &backup.Retries{Brief: true}), claimInterval)
	defer cancel()
	p := s.location.Load()
	if !p.matches(&s.config.Load().Backup) {
		_, err := s.openLocation(ctx)
		return err
	}
	leave, err := s.claims.enter(ctx, p.to)
	if err != nil {
		return err
	}
	defer leave()
	err = s.claim(ctx, p.Location, p.to)
	if errors.Is(err, backup.ErrOtherWriter) {
		s.location.CompareAndSwap(p, nil) // all writers open the location again, and get the error
	}
	return err
}

// publishPredecessor stores the cluster's predecessor at a backup location, if this node knows it. A failure is logged,
// and the next renewal of the claim tries again.
func (s *Service) publishPredecessor(ctx context.Context, location *backup.Location, clusterID string, last savedClaim) {
	if s.claims.published.Load() == location {
		return
	}
	isKnown := s.node.View() != nil // the metadata has the positions
	if origin := s.node.Origin(); origin.Cluster != "" {
		err := location.PutOrigin(ctx, clusterID, origin)
		if err == nil && last.ForkedNode != "" {
			err = s.publishFork(ctx, location, clusterID, origin.Cluster, last)
		}
		if err != nil {
			s.log.Warn("cannot record the cluster's predecessor at backup-to", "error", err)
			return
		}
	}
	if isKnown {
		s.claims.published.Store(location)
	}
}

// publishFork stores the last claim that the original had made when this copy left it. If that claim is not known yet, the
// newest one stands in for it: an original that still runs soon supersedes that too.
func (s *Service) publishFork(ctx context.Context, location *backup.Location, clusterID, originalID string, last savedClaim) error {
	fork := last.Fork
	if fork == "" {
		var err error
		if fork, err = location.NewestClaim(ctx, originalID, last.ForkedNode); err != nil || fork == "" {
			return err
		}
		if _, err := s.claims.update(s.config.Load().Dir, func(c *savedClaim) bool { c.Fork = fork; return true }); err != nil {
			return err
		}
	}
	if !strings.HasPrefix(fork, originalID) { // the cluster has been recovered since
		return nil
	}
	return location.PutFork(ctx, clusterID, fork)
}
