package node

import (
	"context"
	"errors"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/raftfsm"
)

// markLoop stands for marks in the origin of entries.
const markLoop = 1<<32 - 5

// markable is this node's replica of a shard; nil: there is none.
func (m *Member) markable(id uint32) *cluster.Markable {
	sh := m.node.Shard(id)
	if sh == nil {
		return nil
	}
	return &cluster.Markable{Group: markedGroup{sh.Group, sh}, Slots: sh.Engine.Keys().Slots, Loop: markLoop}
}

// markedGroup is a shard's group whose marks the archive is notified of.
type markedGroup struct {
	*raftfsm.Group
	shard *Shard
}

// Mark is the group's.
func (g markedGroup) Mark(ctx context.Context, h raftfsm.Hold, loop uint32, at func()) (index, term uint64, err error) {
	if index, term, err = g.Group.Mark(ctx, h, loop, at); err == nil {
		g.shard.archive.noteMark(index)
		notify(g.shard.Node.archives.wake)
	}
	return index, term, err
}

// keptMarks are the marks at backup-to. It implements cluster.Marks.
type keptMarks struct{ *Member }

// Why no mark can be kept.
var (
	errMarkNowhere = errors.New("a mark is restored with the cluster's log, which is not kept: set backup-to")
	errMarkWithout = errors.New("a mark is restored with the cluster's log, which is not kept: backup-log-interval is 0")
)

// Takes implements cluster.Marks.
func (k keptMarks) Takes(ctx context.Context, name string) error {
	if err := backup.CheckMarkName(name); err != nil {
		return err
	}
	if k.node.config.Load().Backup.LogInterval == 0 {
		return errMarkWithout
	}
	ctx, done, err := k.node.asksPlace(ctx)
	if err != nil {
		return err
	}
	defer done()
	_, err = k.place(ctx)
	return err
}

func (k keptMarks) place(ctx context.Context) (*backup.Place, error) {
	place, err := k.node.BackupPlace(ctx)
	if errors.Is(err, ErrNoBackupTo) {
		err = errMarkNowhere
	}
	return place, err
}

// Keep implements cluster.Marks.
func (k keptMarks) Keep(ctx context.Context, m cluster.NamedCut) error {
	ctx, done, err := k.node.asksPlace(ctx)
	if err != nil {
		return err
	}
	defer done()
	place, err := k.place(ctx)
	if err != nil {
		return err
	}
	kept := &backup.Mark{Name: m.Name, Time: m.Time, Shards: map[uint32]backup.Position{}}
	for shard, at := range m.Shards {
		kept.Shards[shard] = backup.Position(at)
	}
	return place.PutMark(ctx, *k.cluster.Load(), kept)
}

// List implements cluster.Marks.
func (k keptMarks) List(ctx context.Context) ([]cluster.NamedCut, error) {
	ctx, done, err := k.node.asksPlace(ctx)
	if err != nil {
		return nil, err
	}
	defer done()
	place, err := k.place(ctx)
	if err != nil {
		return nil, err
	}
	marks, err := place.Marks(ctx, *k.cluster.Load())
	list := []cluster.NamedCut{}
	for _, m := range marks {
		cut := cluster.Cut{Time: m.Time, Shards: map[uint32]cluster.Position{}}
		for shard, at := range m.Shards {
			cut.Shards[shard] = cluster.Position(at)
		}
		list = append(list, cluster.NamedCut{Name: m.Name, Cut: cut})
	}
	if err != nil && len(list) > 0 {
		k.node.log.Warn("some marks cannot be read", "error", err)
		err = nil
	}
	return list, err
}
