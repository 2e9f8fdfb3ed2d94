package dbconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/tick"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/platform/process"
)

const (
	syncInterval           = 500 * time.Millisecond
	Timeout                = 10 * time.Second // of one change
	startupSyncTimeout     = 2 * time.Second
	confirmationLifetime   = 4 * syncInterval
	shardRetryDelay        = 10 * time.Millisecond
	maxConcurrentShardLogs = 32
)

// upgradeState is the state of Sync in a cluster whose shards log no settings.
type upgradeState struct {
	seeded         atomic.Bool  // the cluster has accepted the directives with cluster.SeedDatabases
	confirmedUntil atomic.Int64 // uptime; 0 if the metadata has not been confirmed since the start
}

// isConfirmed reports whether the metadata d can be taken as current at the given uptime. Without any settings, one
// confirmation is enough.
func (s *upgradeState) isConfirmed(d *cluster.Document, now time.Duration) bool {
	until := s.confirmedUntil.Load()
	return until > 0 && (len(d.Databases) == 0 || int64(now) < until)
}

// directivesOp returns the operation that offers this node's db-config directives.
func (svc *Service) directivesOp() cluster.OfferDirectives {
	o := cluster.OfferDirectives{Node: cluster.NodeID(svc.Node.ID()), Seeded: svc.upgrade.seeded.Load()}
	document := svc.Node.Document()
	canRedeliver := document != nil && document.CheckRedeliverySupport() == nil
	for _, d := range svc.Config.Load().DatabaseConfigs {
		d.Redeliver = d.Redeliver && canRedeliver // the directive counts as changed at the finalization
		o.Directives = append(o.Directives, cluster.DatabaseConfig(d))
	}
	return o
}

// pendingDirectives returns the directives that would change the settings in d, if the cluster accepted them now.
func (svc *Service) pendingDirectives(d *cluster.Document) []cluster.DatabaseConfig {
	o := svc.directivesOp()
	if o.Seeded || len(o.Directives) == 0 {
		return nil
	}
	after := cluster.SeedDatabases{Databases: o.Directives}.Result(d)
	if next, err := o.Apply(*d); err == nil && d.ShardsLogDatabases() {
		after = next.Databases
	}
	return slices.DeleteFunc(o.Directives, func(c cluster.DatabaseConfig) bool {
		old, _ := cluster.FindDatabase(d.Databases, c.DB)
		next, _ := cluster.FindDatabase(after, c.DB)
		return old == next
	})
}

// SyncAtStartup puts the directives into force before a node that is the meta group's only voter serves clients.
func (svc *Service) SyncAtStartup(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, startupSyncTimeout)
	defer cancel()
	_ = svc.syncOnce(ctx) // Sync retries
}

// Sync keeps the cluster metadata up to date with this node's directives and shards, until ctx ends.
func (svc *Service) Sync(ctx context.Context) {
	var saved []int // the databases with REDELIVER at the last call of saveRedelivery
	for warned, reported := false, false; ; {
		attempt, cancel := context.WithTimeout(ctx, Timeout)
		if err := svc.syncOnce(attempt); errors.Is(err, cluster.ErrRefused) && !warned {
			warned = true
			svc.Log.Warn("db-config has no effect yet, except that this node evicts no key against it", "reason", err)
		} else if err == nil && !reported {
			reported = true
			svc.reportOverriddenDirectives()
		}
		cancel()
		svc.Node.RefreshPolicy()
		saved = svc.saveRedelivery(saved)
		select {
		case <-ctx.Done():
			return
		case <-time.After(tick.Delay(syncInterval)):
		}
	}
}

// saveRedelivery returns the databases with REDELIVER, and saves the metadata if they differ from before. A node that restarts without
// a leader has only its checkpoints, and decides by them whether a pop needs a ticket.
func (svc *Service) saveRedelivery(before []int) (databases []int) {
	d := svc.Node.Document()
	if d == nil {
		return before
	}
	for _, c := range d.Databases {
		if c.Redeliver {
			databases = append(databases, c.DB)
		}
	}
	if !slices.Equal(databases, before) {
		svc.Node.SaveDocument()
	}
	return databases
}

// reportOverriddenDirectives logs each db-config directive that differs from the settings of its database.
func (svc *Service) reportOverriddenDirectives() {
	for _, directive := range svc.directivesOp().Directives {
		if c, _ := cluster.FindDatabase(svc.Databases(), directive.DB); c != directive {
			svc.Log.Info("db-config is not applied, because the database has later settings; use DB.CONFIG to change them",
				"database", c.DB, "maxbytes", c.MaxBytes, "policy", cmp.Or(c.Policy, config.DefaultPolicyName))
		}
	}
}

// syncOnce is one step of Sync. It contacts the meta group only if there is something to do.
func (svc *Service) syncOnce(ctx context.Context) error {
	d, meta := svc.Node.Document(), svc.Node.Meta()
	switch {
	case d == nil:
		_, err := meta.Latest(ctx)
		if err != nil {
			return err
		}
		return svc.syncOnce(ctx)
	case !d.ShardsLogDatabases():
		return svc.syncDuringUpgrade(ctx, d)
	}
	adopt := cluster.AdoptDatabases{Settings: svc.databaseSettings(d)}
	if next, err := adopt.Apply(*d); err == nil && !reflect.DeepEqual(next.DatabaseRevisions, d.DatabaseRevisions) {
		if _, err := meta.Do(ctx, adopt); err != nil {
			return err
		}
	}
	if o := svc.directivesOp(); o.IsNew(svc.Node.Document()) {
		if _, err := meta.Do(ctx, o); err != nil {
			return err
		}
	}
	return nil
}

// syncDuringUpgrade is syncOnce for metadata d that lists nodes below feature level 6.
func (svc *Service) syncDuringUpgrade(ctx context.Context, d *cluster.Document) error {
	s, meta := &svc.upgrade, svc.Node.Meta()
	if begun := process.Uptime(); !s.isConfirmed(d, begun+confirmationLifetime) {
		v, err := meta.Latest(ctx)
		if err != nil {
			return err
		}
		s.confirmedUntil.Store(int64(begun + confirmationLifetime))
		if d = v.Document; d.ShardsLogDatabases() {
			return svc.syncOnce(ctx)
		}
	}
	o := svc.directivesOp()
	if o.Seeded || len(o.Directives) == 0 {
		return nil
	}
	if err := d.CheckDatabaseSupport(); err != nil {
		return err
	}
	v, err := meta.Do(ctx, cluster.SeedDatabases{Node: o.Node, Databases: o.Directives})
	switch {
	case err != nil:
		return err
	case v.Document.ShardsLogDatabases(): // the operation may have come too late
		return svc.syncOnce(ctx)
	}
	s.seeded.Store(true)
	return nil
}

// LogNewSettings starts to log the settings in the metadata, if this replica leads and lacks any of them.
func (svc *Service) LogNewSettings(sh *local.Shard, job *local.Job, defaultEvicts bool) {
	keys, d := sh.Engine.Keys(), svc.Node.Document()
	if d == nil || len(d.Databases)+len(d.DatabaseRevisions) == 0 || !sh.Group.CanRead() || keys.Following() != nil || !d.ShardsLogDatabases() {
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
func logDatabaseSettings(ctx context.Context, log cluster.ShardLog, s keyspace.DatabaseSettings) error {
	replies, err := log.Propose(ctx, [][][]byte{command.DatabaseSettingsArgs(s)})
	if err != nil || len(replies) == 0 {
		return err
	}
	return replies[0].Err()
}

// logInAllShards returns when every shard of the metadata d has logged its settings, or has been removed.
func (svc *Service) logInAllShards(ctx context.Context, d *cluster.Document) error {
	s := keyspace.DatabaseSettings{List: d.DatabaseSettings(), DefaultEvicts: svc.Config.Load().MaxMemoryPolicy != config.NoEviction}
	if !d.ShardsLogDatabases() || len(s.List) == 0 {
		return nil
	}
	var workers sync.WaitGroup
	errs, slots := make([]error, len(d.Shards)), make(chan struct{}, maxConcurrentShardLogs)
	for i, shard := range d.Shards {
		slots <- struct{}{}
		workers.Go(func() {
			defer func() { <-slots }()
			for range background.Every(ctx, shardRetryDelay, nil) {
				if svc.Node.Document().Shard(shard.ID) == nil || logDatabaseSettings(ctx, svc.Node.LeaderLog(shard.ID), s) == nil {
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
// earlier settings. ctx should end after Timeout.
func (svc *Service) Configure(ctx context.Context, db int, s config.DatabaseSettings) error {
	meta := svc.Node.Meta()
	v, err := meta.Latest(ctx)            // a deposed leader would accept a change that has no effect on its own copy
	if err == nil && s.Redeliver != nil { // an earlier release could not decode the operation
		err = v.Document.CheckRedeliverySupport()
	}
	if err == nil {
		err = svc.syncOnce(ctx) // or the directives or the shards' settings could later undo the change
	}
	if err == nil {
		v, err = meta.Do(ctx, cluster.ConfigureDatabase{DB: db, MaxBytes: s.MaxBytes, Policy: s.Policy, Redeliver: s.Redeliver})
	}
	if err == nil {
		err = svc.logInAllShards(ctx, v.Document)
	} else if d := svc.Node.Document(); d != nil {
		err = cmp.Or(d.CheckDatabaseSupport(), err) // an old leader does not understand the operation
	}
	switch {
	case errors.Is(err, cluster.ErrRefused):
		return err
	case err != nil:
		return fmt.Errorf("the change may not have been applied, so repeat it when a majority of the nodes is reachable: %w", err)
	}
	return nil
}
