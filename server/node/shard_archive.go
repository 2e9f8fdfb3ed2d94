package node

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/raftfsm"
)

// openArchive sets up log archiving for a shard that is being opened.
func (sh *Shard) openArchive() {
	sh.backupLog = &backupLog{sh.Group, sh.Engine}
	sh.archive = sh.Node.services.backups.OpenArchive(sh.Ctx, sh.Node.Member.ID.Cluster, sh.ID, archivedLog{sh.Group, sh.Engine},
		func() (unuse func(), ok bool) { return sh.Unuse, sh.Use() })
}

// backupLog is a shard's Raft group with the log that backups and directly following standbys get.
type backupLog struct {
	*raftfsm.Group
	engine *engine.Engine
}

// ReadSettled calls raftfsm.Group.ReadSettled, and removes the keys from the entries if backups omit them.
func (l *backupLog) ReadSettled(index uint64, bytes int, pace func()) (before uint64, entries []raft.Log, err error) {
	before, entries, err = l.Group.ReadSettled(index, bytes, pace)
	if err != nil || !l.engine.Keys().OmitsKeys() { // settled entries are applied, and the flag precedes the first key
		return before, entries, err
	}
	for i := range entries {
		e := &entries[i]
		if e.Type != raft.LogCommand {
			continue
		}
		if e.Data, err = engine.WithoutKeys(e.Data); err != nil {
			return 0, nil, fmt.Errorf("entry %d: %w", e.Index, err)
		}
		if e.Data == nil {
			e.Type = raft.LogNoop
		}
	}
	return before, entries, nil
}

// archivedLog is a shard's log for archiving, which uses dates instead of steady times.
type archivedLog struct {
	*raftfsm.Group
	engine *engine.Engine
}

func (l archivedLog) Now() int64 { return l.Date() }

func (l archivedLog) OmitsKeys() bool { return l.engine.Keys().OmitsKeys() }

// unarchivedLogLimit returns how many bytes of each shard's log may be retained for archiving.
func (n *Node) unarchivedLogLimit() int64 {
	d, used := n.space.Decision(), int64(0)
	if d.Bound > 0 {
		used = n.DiskUsage()
	}
	return n.space.MeasureSpace(n.config.Load()).UnarchivedLog(d, used, len(n.Local()))
}

// releasedArchiveTimeout limits archiveReleasedShards. It is less than the timeout of the request that waits for it.
const releasedArchiveTimeout = 1500 * time.Millisecond

// archiveReleasedShards archives the logs of those of some shards that this node leads and that serve no slots, and returns the
// shards for which it has done so in time. Their later entries cannot change a key that a restore keeps.
func (n *Node) archiveReleasedShards(ctx context.Context, shards []uint32) (archived []uint32) {
	ctx, cancel := context.WithTimeout(ctx, releasedArchiveTimeout)
	defer cancel()
	waits := map[uint32]func(context.Context) bool{}
	for _, id := range shards {
		if sh := n.Shard(id); sh != nil && sh.Use() {
			if sh.Group.CanRead() && !sh.holdsSlots() {
				waits[id] = n.services.backups.ArchiveNow(sh.archive)
			}
			sh.Unuse()
		}
	}
	for id, wait := range waits {
		if !n.services.backups.ArchivesLogs() || wait(ctx) {
			archived = append(archived, id)
		}
	}
	return archived
}

// archiveShard implements control.Options.Archive.
func (n *Node) archiveShard(ctx context.Context, id uint32) (control.ArchiveProgress, error) {
	sh := n.Shard(id)
	if sh == nil || !sh.Group.CanRead() || !sh.isAdmitted(n.Member.View()) {
		return control.ArchiveProgress{}, raftfsm.ErrNotLeader
	}
	ctx, cancel := context.WithTimeout(ctx, releasedArchiveTimeout)
	defer cancel()
	return n.services.backups.Progress(ctx, sh.archive), nil
}

// holdsSlots reports whether the shard owns a slot of any database, or has one frozen.
func (sh *Shard) holdsSlots() bool {
	for db := range keyspace.Databases {
		if t := sh.Engine.Keys().SlotsOf(db); t == nil || t.Any(keyspace.Owned) || t.Any(keyspace.Frozen) {
			return true
		}
	}
	return false
}

// restorePointLoop is the pseudo event loop ID in the origin of entries that are proposed for restore points.
const restorePointLoop = 1<<32 - 5

// markable returns this node's replica of a shard for creating restore points, or nil if the shard is not open here.
func (m *Member) markable(id uint32) *control.Markable {
	sh := m.node.Shard(id)
	if sh == nil {
		return nil
	}
	return &control.Markable{Group: archivingGroup{sh.Group, sh}, Ownership: sh.Engine.Keys().Ownership, Loop: restorePointLoop}
}

// archivingGroup wraps a shard's Raft group so that a restore point triggers an immediate log upload.
type archivingGroup struct {
	*raftfsm.Group
	shard *Shard
}

// Mark calls raftfsm.Group.Mark, and schedules the log up to the resulting entry for upload.
func (g archivingGroup) Mark(ctx context.Context, h raftfsm.Hold, loop uint32, at func()) (index, term uint64, err error) {
	if index, term, err = g.Group.Mark(ctx, h, loop, at); err == nil {
		g.shard.Node.services.backups.NoteRestorePoint(g.shard.archive, index)
	}
	return index, term, err
}
