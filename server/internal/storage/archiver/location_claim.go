package archiver

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// A node stores a claim at backup-to before it writes there (backup/writer.go). Of two copies of a data directory, the first to store a claim keeps
// writing, and the other reports backup.ErrOtherWriter. A running node renews its claim, so that a snapshot of its disk is soon out of date.

// ClaimFile is the file in the data directory that holds the node's last claim.
const ClaimFile = "backup-claim.json"

const claimInterval = time.Minute // between renewals

// claims serializes a node's claims.
type claims struct {
	gate   atomic.Pointer[claimGate]
	fileMu lock.Leaf // held while ClaimFile is replaced

	published atomic.Pointer[backup.Location] // the location at which publishPredecessor has succeeded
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

// CheckClaim returns backup.ErrOtherWriter if a copy of a data directory has written to a location.
func CheckClaim(ctx context.Context, location *backup.Location, dir, clusterID, nodeID string) error {
	last, err := loadClaim(filepath.Join(dir, ClaimFile))
	if err != nil {
		return err
	}
	return location.CheckClaim(ctx, clusterID, nodeID, last)
}

// loadClaim reads the saved claim. It returns the zero Claim if the file does not exist.
func loadClaim(path string) (c backup.Claim, err error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return c, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &c)
	}
	if err != nil {
		return c, fmt.Errorf("read %s: %w", path, err)
	}
	return c, nil
}

// advance saves the successor of the saved claim, with a new random token, and returns it.
func (c *claims) advance(path, token string) (backup.Claim, error) {
	c.fileMu.Lock()
	defer c.fileMu.Unlock()
	last, err := loadClaim(path)
	if err != nil {
		return last, err
	}
	next := backup.Claim{Sequence: last.Sequence + 1, Token: token}
	text, err := json.Marshal(next)
	if err != nil {
		return next, err
	}
	return next, config.ReplaceFile(path, string(text))
}

// claim checks that no copy of the data directory has written to a location, and stores a new claim. A failure to store
// it is ignored, unless another writer or the end of ctx caused it. The caller has entered the location's gate.
func (s *Service) claim(ctx context.Context, location *backup.Location) error {
	path, clusterID, nodeID := filepath.Join(s.config.Load().Dir, ClaimFile), s.node.ClusterID(), s.node.ID()
	ctx = backup.WithRetries(ctx, &backup.Retries{Brief: true}) // other writers wait at the gate
	if err := CheckClaim(ctx, location, filepath.Dir(path), clusterID, nodeID); err != nil {
		return err
	}
	s.publishPredecessor(ctx, location, clusterID)
	s.checkReplacement(ctx, location, clusterID)
	next, err := s.claims.advance(path, backup.DatedToken(s.node.Now(), s.node.NewToken()))
	if err != nil {
		s.log.Debug("cannot renew the claim at backup-to", "error", err)
		return nil // a full disk must not stop backups, and the last claim still holds
	}
	if err := location.PutClaim(ctx, clusterID, nodeID, next); errors.Is(err, backup.ErrOtherWriter) || ctx.Err() != nil {
		return err
	}
	return nil // a full bucket has to be opened to be pruned; the next write reports other failures
}

// RenewClaims renews the claim at backup-to until ctx ends.
func (s *Service) RenewClaims(ctx context.Context) {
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
	err = s.claim(ctx, p.Location)
	if errors.Is(err, backup.ErrOtherWriter) {
		s.location.CompareAndSwap(p, nil) // all writers open the location again, and get the error
	}
	return err
}

// publishPredecessor stores the cluster's predecessor at a backup location, if this node knows it. A failure is logged,
// and the next renewal of the claim tries again.
func (s *Service) publishPredecessor(ctx context.Context, location *backup.Location, clusterID string) {
	if s.claims.published.Load() == location {
		return
	}
	isKnown := s.node.View() != nil // the metadata has the positions
	if origin := s.node.Origin(); origin.Cluster != "" {
		if err := location.PutOrigin(ctx, clusterID, origin); err != nil {
			s.log.Warn("cannot record the cluster's predecessor at backup-to", "error", err)
			return
		}
	}
	if isKnown {
		s.claims.published.Store(location)
	}
}
