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
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/internal/storage/standby"
	"github.com/larder-db/larder/server/node"
)

// A node that bootstraps a new cluster first restores a backup if restore-from names a backup location. If that fails
// for any reason, the node does not start: a node that started empty would soon produce empty backups too.

// RestoresFirst reports whether starting the server with this configuration restores a backup, which can take long.
func RestoresFirst(c *config.Config) bool {
	v := c.Load()
	joins := v.Cluster.Join != "" && !membership.NamesItself(v)
	if v.Backup.Founding() == "" || joins && !membership.RestoresForAll(v) {
		return false
	}
	id, known, err := datadir.LoadIdentity(v.Dir)
	return err == nil && (!known || id.Restoring != "" || id.Cluster == "")
}

// First restores the configured backup into an empty data directory, or resumes an interrupted restore. It is called
// before the server opens its node, and restores nothing if no restore is due or Together will perform it. For a node
// with data, it calls leaveOtherHistory.
func First(ctx context.Context, c *config.Config, o node.Options, log *slog.Logger) error {
	v := c.Load()
	if !RestoresFirst(c) {
		if v.Backup.RestoreFrom != "" {
			log.Info("restore-from has no effect: the data directory has data, or the node joins a cluster")
		}
		return leaveOtherHistory(ctx, c, o, log)
	}
	if membership.RestoresForAll(v) {
		return nil // one of the nodes restores later, in Together
	}
	ctx = withRetries(ctx, log)
	p, err := planInitialRestore(ctx, c, o.Network, log)
	if err != nil {
		return fmt.Errorf("%s: %w", v.Backup.FoundingName(), err)
	}
	if err := Restore(ctx, c, RestoreOptions{Plan: p, Out: logWriter{log}, Starting: true, Files: o.Files}, log); err != nil {
		return fmt.Errorf("%s: backup %s was not restored: %w", c.Load().Backup.FoundingName(), p.Backup.Name, err)
	}
	log.Info("the backup is restored", "backup", p.Backup.Name)
	return removeSourceCopy(c)
}

// Together implements node.Options.Restore. When several nodes bootstrap a cluster together, it restores the configured
// backup on the one chosen as founder. It returns the node's new identity, in which Restoring is still set.
func Together(ctx context.Context, c *config.Config, o node.Options, id datadir.Identity, self metadata.Node, log *slog.Logger) (datadir.Identity, error) {
	dir, before := c.Load().Dir, id
	ctx = withRetries(ctx, log)
	p, err := planInitialRestore(ctx, c, o.Network, log)
	if err != nil {
		return id, fmt.Errorf("%s: %w", c.Load().Backup.FoundingName(), err)
	}
	if id.Restoring != "" {
		id, err = identityForRestore(dir, p, true)
	} else { // keep the node ID, under which the other nodes chose this one
		id = datadir.Identity{Node: id.Node, Cluster: datadir.RandomHex(), Seed: p.Backup.Manifest.Metadata.Seed, Founder: true, Restoring: p.Backup.Name, Goal: &p.Goal}
	}
	if err == nil {
		err = checkDiskSpace(dir, p)
	}
	if err != nil {
		return id, fmt.Errorf("%s: %w", c.Load().Backup.FoundingName(), err)
	}
	if err := restoreAs(ctx, c, id, self, RestoreOptions{Plan: p, Out: logWriter{log}, Starting: true, Files: o.Files}, log); err != nil {
		if _, known, e := datadir.LoadIdentity(dir); !known && e == nil { // the backup is damaged, and the directory was emptied
			err = errors.Join(err, datadir.Identity{Node: before.Node}.Save(dir)) // keep the node ID that the other nodes know
		}
		return id, fmt.Errorf("%s: backup %s was not restored: %w", c.Load().Backup.FoundingName(), p.Backup.Name, err)
	}
	return id, removeSourceCopy(c)
}

// withRetries returns a context in which retries on the backup location have jitter and are logged.
func withRetries(ctx context.Context, log *slog.Logger) context.Context {
	return backup.WithRetries(ctx, &backup.Retries{
		Random: rand.Float64,
		Report: func(r backup.Retry) {
			log.Warn("the restore cannot reach the backup location; retrying", "error", r.Err, "pause", r.Pause, "patience", r.Patience)
		},
	})
}

// planInitialRestore calls findInitialPlan, and logs the plan.
func planInitialRestore(ctx context.Context, c *config.Config, network peer.Network, log *slog.Logger) (*backup.Plan, error) {
	p, err := findInitialPlan(ctx, c, network, log)
	if err != nil {
		return nil, err
	}
	b, m := p.Backup, p.Backup.Manifest
	log.Info("restoring a backup", "backup", b.Name, "cluster", b.Cluster, "taken", m.Time(), "keys", m.Keys(), "bytes", p.Size(), "target", p.Goal.Target)
	for _, warning := range p.Warnings() {
		log.Warn("the backup location has a fault", "detail", warning)
	}
	return p, nil
}

// findInitialPlan opens the configured backup location and plans the restore: to the time in restore-at, to the newest
// state or, for a standby, to the state of one backup.
func findInitialPlan(ctx context.Context, c *config.Config, network peer.Network, log *slog.Logger) (*backup.Plan, error) {
	v := c.Load()
	at, clusterID := standby.SplitLocation(v.Backup.Founding())
	target := backup.Target{Now: time.Now()}
	if v.Backup.RestoreAt != "" {
		if err := target.ParseTime(v.Backup.RestoreAt); err != nil {
			return nil, fmt.Errorf("restore-at: %w", err)
		}
	}
	if warning := backup.EndpointWarning(at); warning != "" {
		log.Warn(warning)
	}
	location, err := openSource(ctx, c, network, at)
	if err != nil {
		return nil, err
	}
	id, _, err := datadir.LoadIdentity(v.Dir)
	if err != nil {
		return nil, err
	}
	switch {
	case v.Backup.FollowFrom != "":
	case id.Restoring != "":
		clusterID = "" // the backup's name identifies its cluster, which may be a successor
	default:
		if clusterID, err = latestCluster(ctx, location, clusterID, target.At, log); err != nil {
			return nil, err
		}
	}
	h, err := location.Catalog(ctx, clusterID, id.Restoring)
	if errors.Is(err, backup.ErrClusters) {
		err = fmt.Errorf("%w; in the configuration, write %s LOCATION#ID", err, v.Backup.FoundingName())
	}
	if err != nil {
		return nil, err
	}
	if v.Backup.FollowFrom != "" {
		name, err := chooseStandbyBackup(h, id.Restoring, time.Now().Add(-v.Backup.FollowDelay))
		if err != nil {
			return nil, err
		}
		target = backup.Target{Backup: name}
	}
	return PlanRestore(ctx, c, h, target)
}

// latestCluster returns the ID of the last successor of the cluster that restore-from selects with prefix, which may be
// empty. If the choice is not clear, it returns a prefix for which Location.Catalog reports that.
func latestCluster(ctx context.Context, location *backup.Location, prefix string, at time.Time, log *slog.Logger) (string, error) {
	s, err := location.Latest(ctx, prefix, at)
	if err != nil || len(s.Chain) == 0 || len(s.Rivals) > 0 && prefix == "" {
		return prefix, err
	}
	latest := s.Chain[len(s.Chain)-1]
	if len(s.Chain) > 1 {
		log.Info("restore-from: the cluster was restored before; using the backups of its successor", "cluster", s.Chain[0], "successor", latest)
	}
	if len(s.Rivals) > 0 {
		log.Warn("restore-from: other clusters were restored from this one or its predecessors, and have backups of their own, which are not used",
			"cluster", latest, "others", strings.Join(s.Rivals, ", "))
	}
	return latest, nil
}

// openSource opens the backup location from which a new cluster is restored, and loads the private keys. If at names a
// running cluster, it opens a local backup of that cluster instead (see copySource).
func openSource(ctx context.Context, c *config.Config, network peer.Network, at string) (*backup.Location, error) {
	if api, err := standby.DirectSource(at, c.Load().TLS, network); err != nil {
		return nil, err
	} else if api != nil {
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
	location, err := backup.Open(ctx, bucket)
	if err == nil {
		err = location.Unlock("")
	}
	return location, err
}

// logWriter is an io.Writer that logs each write as one message.
type logWriter struct{ log *slog.Logger }

// Write implements io.Writer.
func (l logWriter) Write(b []byte) (int, error) {
	l.log.Info("restored", "progress", strings.TrimSpace(string(b)))
	return len(b), nil
}
