package node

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
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/server/config"
)

// A node stores a claim at backup-to before it writes there (backup/writer.go). Of two copies of a data directory, the first to store a claim keeps
// writing, and the other reports backup.ErrOtherWriter. A running node renews its claim, so that a snapshot of its disk is soon out of date.

const (
	claimFile     = "backup-claim.json"
	claimInterval = time.Minute
)

// claims serializes a node's claims.
type claims struct {
	gate   atomic.Pointer[claimGate]
	fileMu lock.Leaf // held while claimFile is replaced

	published atomic.Pointer[backup.Place] // the location at which publishPredecessor has succeeded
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
		return nil, fmt.Errorf("backup-to does not answer: %w", context.Cause(ctx))
	}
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

// advance saves the successor of the saved claim, and returns it.
func (c *claims) advance(path string) (backup.Claim, error) {
	c.fileMu.Lock()
	defer c.fileMu.Unlock()
	last, err := loadClaim(path)
	if err != nil {
		return last, err
	}
	next := backup.Claim{Sequence: last.Sequence + 1, Token: RandomHex()}
	text, err := json.Marshal(next)
	if err != nil {
		return next, err
	}
	return next, config.ReplaceFile(path, string(text))
}

// claim checks that no copy of the data directory has written to a location, and stores a new claim. A failure to store
// it is ignored, unless another writer or the end of ctx caused it. The caller has entered the location's gate.
func (n *Node) claim(ctx context.Context, place *backup.Place) error {
	path, clusterID, nodeID := filepath.Join(n.config.Load().Dir, claimFile), *n.Member.clusterID.Load(), n.Member.ID.Node
	ctx = backup.WithRetries(ctx, &backup.Retries{Brief: true}) // other writers wait at the gate
	last, err := loadClaim(path)
	if err == nil {
		err = place.CheckClaim(ctx, clusterID, nodeID, last)
	}
	if err != nil {
		return err
	}
	n.publishPredecessor(ctx, place, clusterID)
	next, err := n.claims.advance(path)
	if err != nil {
		n.log.Debug("the claim at backup-to is not renewed", "error", err)
		return nil // a full disk must not stop backups, and the last claim still holds
	}
	if err := place.PutClaim(ctx, clusterID, nodeID, next); errors.Is(err, backup.ErrOtherWriter) || ctx.Err() != nil {
		return err
	}
	return nil // a full bucket has to be opened to be pruned; the next write reports other failures
}

// renewClaims renews the claim at backup-to until ctx ends.
func (n *Node) renewClaims(ctx context.Context) {
	running, atOnce := make(chan struct{}, 1), make(chan struct{}, 1)
	notify(atOnce)
	for range Every(ctx, claimInterval, atOnce) {
		select {
		case running <- struct{}{}:
			go func() {
				defer func() { <-running }()
				if err := n.renewClaim(ctx); errors.Is(err, backup.ErrOtherWriter) {
					n.reportUnusableLocation(err)
				}
			}()
		default:
		}
	}
	select {
	case running <- struct{}{}:
	case <-time.After(remoteStopTimeout): // I/O on an unreachable file system cannot be cancelled
	}
}

// renewClaim stores a new claim at backup-to, opening the location first if necessary. After backup.ErrOtherWriter it
// drops the cached location, so that all writers get that error.
func (n *Node) renewClaim(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(backup.WithRetries(ctx, &backup.Retries{Brief: true}), claimInterval)
	defer cancel()
	p := n.backupLocation.Load()
	if !p.matches(&n.config.Load().Backup) {
		_, err := n.openBackupLocation(ctx)
		return err
	}
	leave, err := n.claims.enter(ctx, p.to)
	if err != nil {
		return err
	}
	defer leave()
	err = n.claim(ctx, p.Place)
	if errors.Is(err, backup.ErrOtherWriter) {
		n.backupLocation.CompareAndSwap(p, nil) // all writers open the location again, and get the error
	}
	return err
}
