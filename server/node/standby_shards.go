package node

import (
	"context"
	"slices"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// coordinateStandby updates the metadata of a standby cluster as its shards reach restore points, while this node leads
// the meta group. It runs until ctx ends.
func (m *Member) coordinateStandby(ctx context.Context) {
	warned := ""
	for range Every(ctx, standbyPollInterval, m.node.standby.progress) {
		v := m.View()
		if v == nil || v.Document.Source == "" || !m.backups.leads() {
			continue
		}
		err := m.advanceMetadata(ctx, v)
		if err != nil && err.Error() != warned && ctx.Err() == nil {
			warned = err.Error()
			m.node.log.Warn("a step of the standby cluster has failed", "error", err)
		}
	}
}

// advanceMetadata takes the coordinator's next step, if one is due: it assigns orphaned slots, mirrors changes of the
// source's shards, completes a promotion, or publishes the next restore point.
func (m *Member) advanceMetadata(background context.Context, v *cluster.View) error {
	ctx, cancel := context.WithTimeout(background, 10*time.Second)
	defer cancel()
	d, shards := v.Document, m.collectStandbyShards(ctx, v)
	if o := d.FollowShards(shards); o != nil && len(o.Orphans) > 0 {
		m.adoptOrphans(ctx, o.Orphans)
		return nil
	} else if o != nil {
		_, err := m.Meta.Load().Do(ctx, o)
		if err == nil && o.End && m.backups.config().To != "" { // a standby of this cluster needs a backup from after the promotion
			_, err = m.backups.requestBackup(ctx)
		}
		return err
	}
	next := d.NextMark(shards)
	if next == 0 {
		return nil
	}
	follower, mark := m.node.cachedRestorePoint(next)
	if mark == nil {
		m.node.fetchRestorePoint(background, d.Source, next)
		return nil
	}
	users, problem := m.node.usersOpForRestorePoint(follower, mark)
	if err := m.node.applyUsers(ctx, users, problem); err != nil {
		return err
	}
	if err := m.node.followDatabases(ctx, mark.Databases()); err != nil {
		return err
	}
	o := cluster.FollowMark{StandbyMark: cluster.StandbyMark{Cut: cluster.Cut{Time: next, Shards: map[uint32]cluster.Position{}}, Before: d.Mark.Moment()}}
	for shard, at := range mark.Shards {
		o.Shards[shard] = cluster.Position(at)
	}
	_, err := m.Meta.Load().Do(ctx, o)
	return err
}

// cachedRestorePoint returns the source's complete restore point with the given timestamp, or a nil Mark if this node
// has not read it yet.
func (n *Node) cachedRestorePoint(moment int64) (*backup.Follower, *backup.Mark) {
	p := n.standby.location.Load()
	if p == nil {
		return nil, nil
	}
	return p.Follower, p.CachedMark(moment)
}

// fetchRestorePoint reads a restore point into the cache in the background, because a forced promotion must not wait
// for an unreachable file system.
func (n *Node) fetchRestorePoint(ctx context.Context, source string, moment int64) {
	if !n.standby.fetching.CompareAndSwap(false, true) {
		return
	}
	go func() {
		defer n.standby.fetching.Store(false)
		ctx := backup.WithRetries(ctx, &backup.Retries{Brief: true})
		follower, err := n.openSourceLocation(ctx, source)
		if err == nil {
			_, err = follower.Mark(ctx, moment)
		}
		if err == nil {
			notify(n.standby.progress)
		} else if ctx.Err() == nil {
			n.recordFollowResult(source, err)
		}
	}()
}

// watchStandbyTarget wakes followSource whenever the metadata gets a new restore point or a promotion, until ctx ends.
func (m *Member) watchStandbyTarget(ctx context.Context) {
	mark, promoted := int64(0), false
	for v := range m.Meta.Load().Views(ctx, time.Hour) {
		if d := v.Document; d.Mark.Moment() != mark || (d.Promoted != nil) != promoted {
			mark, promoted = d.Mark.Moment(), d.Promoted != nil
			notify(m.node.standby.wake)
		}
	}
}

// adoptOrphans assigns slots that have no owner after a forced promotion. It tries the candidates in order, starting
// with those that preserve the slots' data, and stops at the first success. The next poll handles the remaining slots.
func (m *Member) adoptOrphans(ctx context.Context, orphans []cluster.Orphan) {
	for _, o := range orphans {
		replies, err := m.leaderLog(o.Shard).Propose(ctx, [][][]byte{command.SlotsArgs(command.SlotsOwn, o.Migration, o.Attempt, o.Slots)})
		if err == nil {
			err = replies[0].Err()
		}
		if err == nil {
			m.node.log.Warn("assigned an owner to slots whose migration was interrupted", "shard", o.Shard, "slots", o.Slots)
			return
		}
	}
}

// collectStandbyShards asks all nodes for the positions of the shards that they lead.
func (m *Member) collectStandbyShards(ctx context.Context, v *cluster.View) map[uint32]cluster.StandbyShard {
	shards := map[uint32]cluster.StandbyShard{}
	add := func(list []cluster.StandbyShard) {
		for _, s := range list {
			shards[s.Shard] = s
		}
	}
	add(standbyService{m.node}.Shards())
	for _, s := range m.collectStatuses(ctx, v) {
		add(s.Standby)
	}
	return shards
}

// slotsInState returns the slots of a table that are in the given state. If migration is not 0, it returns only that
// migration's slots.
func slotsInState(t *keyspace.SlotTable, state keyspace.SlotState, migration uint64) []cluster.Range {
	list := []cluster.Range{}
	for slot := range uint16(keyspace.SlotCount) {
		if t.State(slot) != state || migration != 0 && t.Migration(slot) != migration {
			continue
		}
		if n := len(list); n > 0 && list[n-1].To+1 == slot {
			list[n-1].To = slot
		} else {
			list = append(list, cluster.Range{From: slot, To: slot})
		}
	}
	return list
}

// unfinishedImports returns the slot imports that are in progress in a keyspace.
func unfinishedImports(keys *keyspace.Keyspace) (list []cluster.StandbyImport) {
	t := keys.Slots()
	if !t.Any(keyspace.Importing) {
		return nil
	}
	for slot := range uint16(keyspace.SlotCount) {
		id := t.Migration(slot)
		if t.State(slot) == keyspace.Importing && !slices.ContainsFunc(list, func(i cluster.StandbyImport) bool { return i.Migration == id }) {
			list = append(list, cluster.StandbyImport{Migration: id, Attempt: keys.Attempt(id), Slots: slotsInState(t, keyspace.Importing, id)})
		}
	}
	return list
}
