package recovery

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
)

// A node that founds a new cluster restores a backup first, if restore-from names a place. Whatever goes wrong with that, the node
// does not start: one that began empty instead would soon have empty backups, too.

// RestoresFirst says whether a start of the server restores a backup, which takes its time.
func RestoresFirst(c *config.Config) bool {
	v := c.Load()
	if v.Backup.Founding() == "" || v.Cluster.Join != "" && !node.RestoresForAll(v) {
		return false
	}
	id, known, err := node.LoadIdentity(v.Dir)
	return err == nil && (!known || id.Restoring != "" || id.Cluster == "")
}

// First restores what restore-from names into a folder without data, and goes on with a restore that was interrupted. It is called before a
// server opens its node.
func First(ctx context.Context, c *config.Config, o node.Options, log *slog.Logger) error {
	v := c.Load()
	if !RestoresFirst(c) {
		if v.Backup.RestoreFrom != "" {
			log.Info("restore-from has no effect: the data folder has data, or the node joins a cluster")
		}
		return nil
	}
	if node.RestoresForAll(v) {
		return nil // later, and on one of the nodes (Together)
	}
	ctx = withRetries(ctx, log)
	p, err := firstPlan(ctx, c, o.Network, log)
	if err != nil {
		return fmt.Errorf("%s: %w", v.Backup.FoundingName(), err)
	}
	if err := Restore(ctx, c, RestoreOptions{Plan: p, Out: linesToLog{log}, Starting: true, Files: o.Files}, log); err != nil {
		return fmt.Errorf("%s: backup %s was not restored: %w", c.Load().Backup.FoundingName(), p.Backup.Name, err)
	}
	log.Info("the backup is restored", "backup", p.Backup.Name)
	return dropCopy(c)
}

// Together is the node's Options.Restore: it restores what restore-from names on the node that founds a cluster together with others.
func Together(ctx context.Context, c *config.Config, o node.Options, id node.Identity, self cluster.Node, log *slog.Logger) (node.Identity, error) {
	dir, before := c.Load().Dir, id
	ctx = withRetries(ctx, log)
	p, err := firstPlan(ctx, c, o.Network, log)
	if err != nil {
		return id, fmt.Errorf("%s: %w", c.Load().Backup.FoundingName(), err)
	}
	if id.Restoring != "" {
		id, err = restoredIdentity(dir, p, true)
	} else { // it stays the node that the others back
		id = node.Identity{Node: id.Node, Cluster: node.RandomHex(), Seed: p.Backup.Manifest.Document.Seed, Founder: true, Restoring: p.Backup.Name, Goal: &p.Goal}
	}
	if err == nil {
		err = checkRoom(dir, p)
	}
	if err != nil {
		return id, fmt.Errorf("%s: %w", c.Load().Backup.FoundingName(), err)
	}
	if err := restoreAs(ctx, c, id, self, RestoreOptions{Plan: p, Out: linesToLog{log}, Starting: true, Files: o.Files}, log); err != nil {
		if _, known, e := node.LoadIdentity(dir); !known && e == nil { // the backup is damaged: the folder is empty again
			err = errors.Join(err, node.Identity{Node: before.Node}.Save(dir)) // the one that the others back
		}
		return id, fmt.Errorf("%s: backup %s was not restored: %w", c.Load().Backup.FoundingName(), p.Backup.Name, err)
	}
	return id, dropCopy(c)
}

// withRetries has operations on the place of restore-from tried again, and says so.
func withRetries(ctx context.Context, log *slog.Logger) context.Context {
	return backup.WithRetries(ctx, &backup.Retries{
		Random: rand.Float64,
		Report: func(r backup.Retry) {
			log.Warn("the restore waits for its place", "error", r.Err, "pause", r.Pause, "patience", r.Patience)
		},
	})
}

// firstPlan plans a restore to the moment of restore-at, or to the newest state, and logs what it found.
func firstPlan(ctx context.Context, c *config.Config, network peer.Network, log *slog.Logger) (*backup.Plan, error) {
	p, err := findFirstPlan(ctx, c, network)
	if err != nil {
		return nil, err
	}
	b, m := p.Backup, p.Backup.Manifest
	if len(m.Shards) > 1 && !c.Load().Cluster.Enabled {
		return nil, fmt.Errorf("backup %s has %d shards, which need cluster-enabled yes", b.Name, len(m.Shards))
	}
	log.Info("restoring a backup", "backup", b.Name, "cluster", b.Cluster, "taken", m.Time(), "keys", m.Keys(), "bytes", p.Size(), "target", p.Goal.Target)
	return p, nil
}

func findFirstPlan(ctx context.Context, c *config.Config, network peer.Network) (*backup.Plan, error) {
	v := c.Load()
	at, clusterID := node.PlaceOf(v.Backup.Founding())
	target := backup.Target{Now: time.Now()}
	if v.Backup.RestoreAt != "" {
		var err error
		if target.At, err = backup.ParseMoment(v.Backup.RestoreAt); err != nil {
			return nil, fmt.Errorf("restore-at: %w", err)
		}
	}
	place, err := openFirst(ctx, c, network, at)
	if err != nil {
		return nil, err
	}
	id, _, err := node.LoadIdentity(v.Dir)
	if err != nil {
		return nil, err
	}
	h, err := place.Catalog(ctx, clusterID, id.Restoring)
	if errors.Is(err, backup.ErrClusters) {
		err = fmt.Errorf("%w; here write %s PLACE#ID", err, v.Backup.FoundingName())
	}
	if err != nil {
		return nil, err
	}
	if v.Backup.FollowFrom != "" {
		name, err := firstOfStandby(h, id.Restoring, time.Now().Add(-v.Backup.FollowDelay))
		if err != nil {
			return nil, err
		}
		target = backup.Target{Backup: name}
	}
	return PlanRestore(ctx, c, h, target)
}

// openFirst opens the place that a new cluster takes its data from.
func openFirst(ctx context.Context, c *config.Config, network peer.Network, at string) (*backup.Place, error) {
	if api := node.DirectSource(at, network); api != nil {
		return copySource(ctx, c, api)
	}
	open := node.OpenBucket
	if !strings.Contains(at, "://") && !filepath.IsAbs(at) { // a relative path is accepted here
		open = func(dir string) (backup.Bucket, error) { return backup.At(dir, node.RandomID) }
	}
	bucket, err := open(at)
	if err != nil {
		return nil, err
	}
	place, err := backup.Open(ctx, bucket)
	if err == nil {
		err = place.Unlock("")
	}
	return place, err
}

// linesToLog has each line that is written become one of the log.
type linesToLog struct{ log *slog.Logger }

// Write implements io.Writer.
func (l linesToLog) Write(b []byte) (int, error) {
	l.log.Info("restored", "what", strings.TrimSpace(string(b)))
	return len(b), nil
}
