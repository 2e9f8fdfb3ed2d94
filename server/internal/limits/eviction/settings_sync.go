package eviction

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/tick"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/platform/background"
)

const (
	syncInterval           = 500 * time.Millisecond
	SettingsTimeout        = 10 * time.Second // of one change
	startupSyncTimeout     = 2 * time.Second
	shardRetryDelay        = 10 * time.Millisecond
	maxConcurrentShardLogs = 32
)

// directivesOp returns the operation that offers this node's db-config directives.
func (svc *Settings) directivesOp() metadata.OfferDirectives {
	o := metadata.OfferDirectives{Node: metadata.NodeID(svc.Node.ID())}
	for _, d := range svc.Config.Load().DatabaseConfigs {
		o.Directives = append(o.Directives, metadata.DatabaseConfig(d))
	}
	return o
}

// pendingDirectives returns the directives that would change the settings in d, if the cluster accepted them now.
func (svc *Settings) pendingDirectives(d *metadata.Cluster) []metadata.DatabaseConfig {
	o := svc.directivesOp()
	if len(o.Directives) == 0 {
		return nil
	}
	after, err := o.Apply(*d)
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(o.Directives, func(c metadata.DatabaseConfig) bool {
		old, _ := metadata.FindDatabase(d.Databases, c.DB)
		next, _ := metadata.FindDatabase(after.Databases, c.DB)
		return old == next
	})
}

// SyncAtStartup puts the directives into force before a node that is the meta group's only voter serves clients.
func (svc *Settings) SyncAtStartup(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, startupSyncTimeout)
	defer cancel()
	_ = svc.syncOnce(ctx) // Sync retries
}

// Sync keeps the cluster metadata up to date with this node's directives and shards, until ctx ends.
func (svc *Settings) Sync(ctx context.Context) {
	for warned, reported := false, false; ; {
		attempt, cancel := context.WithTimeout(ctx, SettingsTimeout)
		if err := svc.syncOnce(attempt); errors.Is(err, metadata.ErrRefused) && !warned {
			warned = true
			svc.Log.Warn("db-config has no effect yet, except that this node evicts no key against it", "reason", err)
		} else if err == nil && !reported {
			reported = true
			svc.reportOverriddenDirectives()
		}
		cancel()
		svc.Node.RefreshPolicy()
		select {
		case <-ctx.Done():
			return
		case <-time.After(tick.Delay(syncInterval)):
		}
	}
}

// reportOverriddenDirectives logs each db-config directive that differs from the settings of its database.
func (svc *Settings) reportOverriddenDirectives() {
	for _, directive := range svc.directivesOp().Directives {
		if c, _ := metadata.FindDatabase(svc.Databases(), directive.DB); c != directive {
			svc.Log.Info("db-config is not applied, because the database has later settings; use DB.CONFIG to change them",
				"database", c.DB, "maxbytes", c.MaxBytes, "policy", cmp.Or(c.Policy, config.DefaultPolicyName))
		}
	}
}

// syncOnce is one step of Sync. It contacts the meta group only if there is something to do.
func (svc *Settings) syncOnce(ctx context.Context) error {
	d, meta := svc.Node.Metadata(), svc.Node.Meta()
	if d == nil {
		if _, err := meta.Latest(ctx); err != nil {
			return err
		}
		return svc.syncOnce(ctx)
	}
	adopt := metadata.AdoptDatabases{Settings: svc.databaseSettings(d)}
	if next, err := adopt.Apply(*d); err == nil && !reflect.DeepEqual(next.DatabaseRevisions, d.DatabaseRevisions) {
		if _, err := meta.Do(ctx, adopt); err != nil {
			return err
		}
	}
	if o := svc.directivesOp(); o.IsNew(svc.Node.Metadata()) {
		if _, err := meta.Do(ctx, o); err != nil {
			return err
		}
	}
	return nil
}

// LogNewSettings starts to log the settings in the metadata, if this replica leads and lacks any of them.
func (svc *Settings) LogNewSettings(sh *local.Shard, job *local.Job, defaultEvicts bool) {
	keys, d := sh.Engine.Keys(), svc.Node.Metadata()
	if d == nil || len(d.Databases)+len(d.DatabaseRevisions) == 0 || !sh.Group.CanRead() || keys.Following() != nil {
		return
	}
	old := keys.DatabaseSettings()
	next := keyspace.DatabaseSettings{List: keyspace.MergeSettings(old.List, d.DatabaseSettings()), DefaultEvicts: defaultEvicts}
	if next.Version() != old.Version() || next.DefaultEvicts != old.DefaultEvicts {
		sh.Start(job, func(ctx context.Context) {
			if log := svc.Node.LocalLog(sh.ID); log != nil {
				_ = logDatabaseSettings(ctx, log, next) // the next poll retries
			}
		})
	}
}

// logDatabaseSettings proposes settings to a shard, and waits until it has applied them.
func logDatabaseSettings(ctx context.Context, log control.ShardLog, s keyspace.DatabaseSettings) error {
	replies, err := log.Propose(ctx, [][][]byte{command.DatabaseSettingsArgs(s)})
	if err != nil || len(replies) == 0 {
		return err
	}
	return replies[0].Err()
}

// logInAllShards returns when every shard of the metadata d has logged its settings, or has been removed.
func (svc *Settings) logInAllShards(ctx context.Context, d *metadata.Cluster) error {
	s := keyspace.DatabaseSettings{List: d.DatabaseSettings(), DefaultEvicts: svc.Config.Load().MaxMemoryPolicy != config.NoEviction}
	if len(s.List) == 0 {
		return nil
	}
	var workers sync.WaitGroup
	errs, slots := make([]error, len(d.Shards)), make(chan struct{}, maxConcurrentShardLogs)
	for i, shard := range d.Shards {
		slots <- struct{}{}
		workers.Go(func() {
			defer func() { <-slots }()
			for range background.Every(ctx, shardRetryDelay, nil) {
				if svc.Node.Metadata().Shard(shard.ID) == nil || logDatabaseSettings(ctx, svc.Node.LeaderLog(shard.ID), s) == nil {
					return
				}
			}
			errs[i] = fmt.Errorf("shard %d has not confirmed it", shard.ID)
		})
	}
	workers.Wait()
	return cmp.Or(errs...)
}

// Configure changes the settings of a database for the whole cluster. When it returns, no shard evicts by the
// earlier settings. ctx should end after SettingsTimeout.
func (svc *Settings) Configure(ctx context.Context, db int, s config.DatabaseSettings) error {
	meta := svc.Node.Meta()
	v, err := meta.Latest(ctx) // a deposed leader would accept a change that has no effect on its own copy
	if err == nil {
		err = svc.syncOnce(ctx) // or the directives or the shards' settings could later undo the change
	}
	o := metadata.ConfigureDatabase{
		DB: db, MaxBytes: s.MaxBytes, Policy: s.Policy, Redeliver: s.Redeliver, NoRedelivery: s.NoRedelivery, NoBackup: s.NoBackup,
	}
	if err == nil && s.Expected != nil {
		o.Expected = &metadata.DatabaseConfig{DB: db, MaxBytes: s.Expected.MaxBytes, Policy: s.Expected.Policy}
		err = v.Metadata.RequireLevel(metadata.ConditionsLevel, "the console's editor of databases")
	}
	if err == nil {
		v, err = meta.Do(ctx, o)
	}
	if err == nil {
		err = svc.logInAllShards(ctx, v.Metadata)
	}
	switch {
	case errors.Is(err, metadata.ErrRefused):
		return err
	case err != nil:
		return fmt.Errorf("the change may not have been applied, so repeat it when a majority of the nodes is reachable: %w", err)
	}
	return nil
}
