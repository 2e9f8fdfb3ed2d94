package membership

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster/agent"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/work"
)

// The leader of a migration's source shard drives the migration (cluster/agent/migrate.go). Leadership can change, so every
// node watches the cluster metadata and resumes the migrations out of the shards that it leads.

const (
	migrationPollInterval = 100 * time.Millisecond // between checks for work, in addition to metadata changes
	migrationRetryDelay   = 300 * time.Millisecond // after an error
	maxConcurrentCopies   = 4                      // migrations that one node copies concurrently
	targetLeaderTimeout   = 5 * time.Second        // how long to look for the target shard's leader
)

// migrations tracks the migrations that this node drives.
type migrations struct {
	member  *Member
	running sync.WaitGroup

	mu struct {
		lock.Leaf
		// by migration ID
		drivers map[uint64]*agent.Migrator
		// how many of them were started in the copying state
		copying int
		// by migration ID
		stopped map[uint64]pausedMigration
	}
}

// pausedMigration records why a migration's driver stopped, and when it may restart.
type pausedMigration struct {
	until   time.Time
	paused  bool   // an operator paused the migration, and it waits to be resumed
	term    uint64 // the pause applies only in this term: another leader may have frozen slots since
	from    uint32 // source shard
	lastErr string // error text; "" if paused
}

// driveMigrations starts migration drivers until ctx ends, and then waits for them.
func (m *Member) driveMigrations(ctx context.Context) {
	g := &m.migrations
	defer g.running.Wait()
	for v := range m.Meta.Load().Views(ctx, migrationPollInterval) {
		g.startDrivers(ctx, v)
	}
}

// startDrivers starts a driver for each migration whose source this node leads and that has none yet.
func (g *migrations) startDrivers(ctx context.Context, v *metadata.View) {
	g.forgetFinished(v)
	for i := range v.Metadata.Migrations {
		one := &v.Metadata.Migrations[i]
		sh := g.member.node.Shard(one.From)
		if sh == nil || !sh.Group.CanRead() {
			continue
		}
		driver := g.newDriver(sh, one)
		if driver == nil {
			continue
		}
		g.running.Go(func() {
			if !sh.Use() { // the shard is closing
				g.finishDriver(one, 0, nil)
				return
			}
			defer sh.Unuse()
			term := sh.Group.LeaderTerm()
			g.finishDriver(one, term, g.runDriver(ctx, sh, driver, one.ID))
		})
	}
}

// forgetFinished drops the retry state of migrations that are no longer in the metadata.
func (g *migrations) forgetFinished(v *metadata.View) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for id := range g.mu.stopped {
		if v.Metadata.Migration(id) == nil {
			delete(g.mu.stopped, id)
		}
	}
}

// newDriver creates and registers a migration's driver. It returns nil if the migration already has one, is paused or
// waiting for a retry, or would exceed maxConcurrentCopies.
func (g *migrations) newDriver(sh *Shard, one *metadata.Migration) *agent.Migrator {
	term := sh.Group.LeaderTerm()
	g.mu.Lock()
	defer g.mu.Unlock()
	copies := one.State == metadata.MigrationCopying
	r := g.mu.stopped[one.ID]
	delayed := time.Now().Before(r.until) || r.paused && one.Paused && r.term == term
	if g.mu.drivers[one.ID] != nil || delayed || copies && g.mu.copying == maxConcurrentCopies {
		return nil
	}
	m := g.member
	options := agent.MigratorOptions{
		Metadata: m.Meta.Load(), Source: control.GroupLog{Group: sh.Group, Loop: MigrationLoop},
		ExportIn: sh.Engine.SlotExportIn, Seed: sh.Engine.Keys().Seed, Target: m.LeaderLog, Logger: m.log,
		Settings: sh.Engine.Keys().DatabaseSettings, Archive: m.archiveOnLeader, ReadAhead: true, Pace: m.node.NewTask(work.Migration).Step,
		ComparesDigests: invariants.Enabled,
	}
	if m.TuneMigrator != nil {
		m.TuneMigrator(&options)
	}
	driver := agent.NewMigrator(options)
	if g.mu.drivers == nil {
		g.mu.drivers, g.mu.stopped = map[uint64]*agent.Migrator{}, map[uint64]pausedMigration{}
	}
	g.mu.drivers[one.ID] = driver
	if copies {
		g.mu.copying++
	}
	return driver
}

// finishDriver unregisters a driver. If the driver failed or was paused, it delays the restart.
func (g *migrations) finishDriver(begun *metadata.Migration, term uint64, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.mu.drivers, begun.ID)
	if begun.State == metadata.MigrationCopying {
		g.mu.copying--
	}
	if err != nil {
		r := pausedMigration{until: time.Now().Add(migrationRetryDelay), paused: errors.Is(err, agent.ErrPaused), term: term, from: begun.From}
		if !r.paused {
			r.lastErr = strings.ToValidUTF8(err.Error(), "")
		}
		g.mu.stopped[begun.ID] = r
	}
}

// runDriver runs a driver until it finishes or this node no longer leads the source shard.
func (g *migrations) runDriver(ctx context.Context, sh *Shard, driver *agent.Migrator, id uint64) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	defer context.AfterFunc(sh.Ctx, stop)()
	go func() { // exits when runDriver returns and cancels ctx
		for range background.Every(ctx, migrationPollInterval, nil) {
			if !sh.Group.CanRead() {
				stop()
			}
		}
	}()
	log := g.member.log
	err := driver.Run(ctx, id)
	switch {
	case err == nil:
		log.Info("migration finished", "migration", id, "sent_bytes", driver.Sent())
	case errors.Is(err, agent.ErrPaused), ctx.Err() != nil:
	case errors.Is(err, agent.ErrDifferent):
		log.Error("a migration has not been committed, and copies the slots again; please report this bug", "error", err)
		invariants.Check(false, err.Error()) // the next attempt would hide the bug from the tests
	default:
		log.Warn("a migration step failed; retrying", "error", err)
	}
	return err
}

// MigrationStatus returns the progress and the last error of the migrations that this node drives, by ID.
func (m *Member) MigrationStatus() map[uint64]status.Drive {
	g := &m.migrations
	g.mu.Lock()
	driven, stopped := maps.Clone(g.mu.drivers), maps.Clone(g.mu.stopped)
	g.mu.Unlock()
	list := make(map[uint64]status.Drive, len(driven))
	for id, r := range stopped {
		if sh := m.node.Shard(r.from); sh != nil && sh.Group.CanRead() && r.lastErr != "" {
			list[id] = status.Drive{Trouble: r.lastErr}
		}
	}
	for id, driver := range driven {
		list[id] = status.Drive{Driven: true, Sent: driver.Sent(), Trouble: cmp.Or(driver.Waits(), list[id].Trouble)}
	}
	return list
}

// LeaderLog returns a handle for proposing to a shard, on whichever node leads it.
func (m *Member) LeaderLog(id uint32) control.ShardLog {
	return control.RemoteLog{Shard: id, Client: m.Client, View: m.View, Local: m.LocalLog, Patience: targetLeaderTimeout,
		Leader: func(id uint32) metadata.NodeID {
			if sh := m.node.Shard(id); sh != nil {
				_, leader := sh.Group.Leader()
				return metadata.NodeID(leader)
			}
			return ""
		}}
}

// archiveOnLeader implements agent.MigratorOptions.Archive. Either all nodes have backup-to, or none.
func (m *Member) archiveOnLeader(ctx context.Context, shard uint32) (control.ArchiveProgress, error) {
	if v := &m.config.Load().Backup; v.To == "" || v.LogInterval <= 0 {
		return control.ArchiveProgress{}, nil
	}
	if m.Endpoint == nil { // the only node cannot call itself
		return m.node.ArchiveShard(ctx, shard)
	}
	return m.Client.ArchiveOnLeader(ctx, m.View(), shard)
}

// LocalLog returns a handle for proposing to a shard if this node leads it, and otherwise nil.
func (m *Member) LocalLog(id uint32) control.ShardLog {
	if sh := m.node.Shard(id); sh != nil && sh.Group.State() == raft.Leader {
		return control.GroupLog{Group: sh.Group, Loop: MigrationLoop, Brake: sh.Brake}
	}
	return nil
}
