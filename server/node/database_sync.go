package node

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
	"github.com/larder-db/larder/server/config"
)

// The settings of databases flow from DB.CONFIG and the db-config directives into the cluster metadata, and from there
// into the log of every shard. After a restore, a recovery or a promotion, they may also flow back from the shards.
//
// While the cluster has nodes below feature level 6, shards log no settings. A node then evicts only while the meta
// group's leader confirms that its copy of the metadata is current.

const (
	syncDatabasesInterval    = 500 * time.Millisecond
	configureDatabaseTimeout = 10 * time.Second
	startupSyncTimeout       = 2 * time.Second
	confirmationLifetime     = 4 * syncDatabasesInterval
	maxConcurrentShardLogs   = 32
)

// databaseSync is the state of syncDatabases in a cluster whose shards log no settings.
type databaseSync struct {
	seeded         atomic.Bool  // the cluster has accepted the directives with cluster.SeedDatabases
	confirmedUntil atomic.Int64 // uptime; 0 if the metadata has not been confirmed since the start
}

// isConfirmed reports whether the metadata d can be taken as current at the given uptime. Without any settings, one
// confirmation is enough.
func (s *databaseSync) isConfirmed(d *cluster.Document, now time.Duration) bool {
	until := s.confirmedUntil.Load()
	return until > 0 && (len(d.Databases) == 0 || int64(now) < until)
}

// directivesOp returns the operation that offers this node's db-config directives.
func (n *Node) directivesOp() cluster.OfferDirectives {
	o := cluster.OfferDirectives{Node: cluster.NodeID(n.Member.ID.Node), Seeded: n.databaseSync.seeded.Load()}
	for _, d := range n.config.Load().DatabaseConfigs {
		o.Directives = append(o.Directives, cluster.DatabaseConfig(d))
	}
	return o
}

// pendingDirectives returns the directives that would change the settings in d, if the cluster accepted them now.
func (n *Node) pendingDirectives(d *cluster.Document) []cluster.DatabaseConfig {
	o := n.directivesOp()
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

// syncDatabasesAtStartup puts the directives into force before a node that needs no other serves clients.
func (n *Node) syncDatabasesAtStartup(ctx context.Context) {
	if n.Member.metaShard.Load().Group.IsSoleVoter() {
		ctx, cancel := context.WithTimeout(ctx, startupSyncTimeout)
		defer cancel()
		_ = n.syncDatabasesOnce(ctx) // syncDatabases retries
	}
	n.refreshDatabasePolicies()
}

// syncDatabases keeps the cluster metadata up to date with this node's directives and shards, until ctx ends.
func (n *Node) syncDatabases(ctx context.Context) {
	for warned, reported := false, false; ; {
		attempt, cancel := context.WithTimeout(ctx, configureDatabaseTimeout)
		if err := n.syncDatabasesOnce(attempt); errors.Is(err, cluster.ErrRefused) && !warned {
			warned = true
			n.log.Warn("db-config has no effect yet, except that this node evicts no key against it", "reason", err)
		} else if err == nil && !reported {
			reported = true
			n.reportOverriddenDirectives()
		}
		cancel()
		n.refreshDatabasePolicies()
		select {
		case <-ctx.Done():
			return
		case <-time.After(syncDatabasesInterval):
		}
	}
}

// reportOverriddenDirectives logs each db-config directive that differs from the settings of its database.
func (n *Node) reportOverriddenDirectives() {
	for _, directive := range n.directivesOp().Directives {
		if c, _ := cluster.FindDatabase(n.Databases(), directive.DB); c != directive {
			n.log.Info("db-config is not applied, because the database has later settings; use DB.CONFIG to change them",
				"database", c.DB, "maxbytes", c.MaxBytes, "policy", cmp.Or(c.Policy, config.DefaultPolicyName))
		}
	}
}

// syncDatabasesOnce is one step of syncDatabases. It contacts the meta group only if there is something to do.
func (n *Node) syncDatabasesOnce(ctx context.Context) error {
	d, meta := n.document(), n.Member.Meta.Load()
	switch {
	case d == nil:
		_, err := meta.Latest(ctx)
		if err != nil {
			return err
		}
		return n.syncDatabasesOnce(ctx)
	case !d.ShardsLogDatabases():
		return n.syncDatabasesDuringUpgrade(ctx, d)
	}
	adopt := cluster.AdoptDatabases{Settings: n.databaseSettings(d)}
	if next, err := adopt.Apply(*d); err == nil && !reflect.DeepEqual(next.DatabaseRevisions, d.DatabaseRevisions) {
		if _, err := meta.Do(ctx, adopt); err != nil {
			return err
		}
	}
	if o := n.directivesOp(); o.IsNew(n.document()) {
		if _, err := meta.Do(ctx, o); err != nil {
			return err
		}
	}
	return nil
}

// syncDatabasesDuringUpgrade is syncDatabasesOnce for metadata d that lists nodes below feature level 6.
func (n *Node) syncDatabasesDuringUpgrade(ctx context.Context, d *cluster.Document) error {
	s, meta := &n.databaseSync, n.Member.Meta.Load()
	if begun := n.uptime(); !s.isConfirmed(d, begun+confirmationLifetime) {
		v, err := meta.Latest(ctx)
		if err != nil {
			return err
		}
		s.confirmedUntil.Store(int64(begun + confirmationLifetime))
		if d = v.Document; d.ShardsLogDatabases() {
			return n.syncDatabasesOnce(ctx)
		}
	}
	o := n.directivesOp()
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
		return n.syncDatabasesOnce(ctx)
	}
	s.seeded.Store(true)
	return nil
}

// logNewDatabaseSettings starts to log the settings in the metadata, if this replica leads and lacks any of them.
func (sh *Shard) logNewDatabaseSettings(p *evictionPolicy) {
	keys, d := sh.Engine.Keys(), sh.Node.document()
	if d == nil || len(d.Databases)+len(d.DatabaseRevisions) == 0 || !sh.Group.CanRead() || keys.Following() != nil || !d.ShardsLogDatabases() {
		return
	}
	old := keys.DatabaseSettings()
	next := keyspace.DatabaseSettings{List: keyspace.MergeSettings(old.List, d.DatabaseSettings()), DefaultEvicts: p.evictsByDefault}
	if next.Version() != old.Version() || next.DefaultEvicts != old.DefaultEvicts {
		sh.startJob(jobLogDatabases, func(ctx context.Context) {
			if log := sh.Node.Member.core.LocalLog(sh.ID); log != nil {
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
func (n *Node) logInAllShards(ctx context.Context, d *cluster.Document) error {
	s := keyspace.DatabaseSettings{List: d.DatabaseSettings(), DefaultEvicts: n.policy.Load().evictsByDefault}
	if !d.ShardsLogDatabases() || len(s.List) == 0 {
		return nil
	}
	var workers sync.WaitGroup
	errs, slots := make([]error, len(d.Shards)), make(chan struct{}, maxConcurrentShardLogs)
	for i, shard := range d.Shards {
		slots <- struct{}{}
		workers.Go(func() {
			defer func() { <-slots }()
			for range Every(ctx, limitPollInterval, nil) {
				if n.document().Shard(shard.ID) == nil || logDatabaseSettings(ctx, n.Member.core.LeaderLog(shard.ID), s) == nil {
					return
				}
			}
			errs[i] = fmt.Errorf("shard %d has not confirmed it", shard.ID)
		})
	}
	workers.Wait()
	return cmp.Or(errs...)
}

// ConfigureDatabase changes the settings of a database for the whole cluster. When it returns, no shard evicts by the
// earlier settings, and the new ones apply on this node.
func (n *Node) ConfigureDatabase(ctx context.Context, db int, s config.DatabaseSettings) error {
	ctx, cancel := context.WithTimeout(ctx, configureDatabaseTimeout)
	defer cancel()
	meta := n.Member.Meta.Load()
	v, err := meta.Latest(ctx) // a deposed leader would accept a change that has no effect on its own copy
	if err == nil {
		err = n.syncDatabasesOnce(ctx) // or the directives or the shards' settings could later undo the change
	}
	if err == nil {
		v, err = meta.Do(ctx, cluster.ConfigureDatabase{DB: db, MaxBytes: s.MaxBytes, Policy: s.Policy})
	}
	if err == nil {
		err = n.logInAllShards(ctx, v.Document)
	} else if d := n.document(); d != nil {
		err = cmp.Or(d.CheckDatabaseSupport(), err) // an old leader does not understand the operation
	}
	switch {
	case errors.Is(err, cluster.ErrRefused):
		return err
	case err != nil:
		return fmt.Errorf("the change may not have been applied, so repeat it when a majority of the nodes is reachable: %w", err)
	}
	done := make(chan struct{})
	select {
	case n.databaseChanges <- done:
		<-done
	case <-ctx.Done():
	}
	return nil
}
