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

// followShards changes the document of a standby cluster as its shards come to marks, while this node leads the meta group.
func (m *Member) followShards(ctx context.Context) {
	warned := ""
	for range Every(ctx, followLook, m.node.standby.progress) {
		v := m.View()
		if v == nil || v.Document.Source == "" || !m.backups.leads() {
			continue
		}
		err := m.followStep(ctx, v)
		if err != nil && err.Error() != warned && ctx.Err() == nil {
			warned = err.Error()
			m.node.log.Warn("a step of the standby cluster has failed", "error", err)
		}
	}
}

// followStep makes the next change, if one is due.
func (m *Member) followStep(background context.Context, v *cluster.View) error {
	ctx, cancel := context.WithTimeout(background, 10*time.Second)
	defer cancel()
	d, shards := v.Document, m.standbyShards(ctx, v)
	if o := d.FollowShards(shards); o != nil && len(o.Orphans) > 0 {
		m.adopt(ctx, o.Orphans)
		return nil
	} else if o != nil {
		_, err := m.Meta.Load().Do(ctx, o)
		if err == nil && o.End && m.backups.config().To != "" { // a standby of this cluster needs a backup from after the promotion
			_, err = m.backups.begin(ctx)
		}
		return err
	}
	next := d.NextMark(shards)
	if next == 0 {
		return nil
	}
	follower, mark := m.node.cachedMark(next)
	if mark == nil {
		m.node.fetchMark(background, d.Source, next)
		return nil
	}
	users, problem := m.node.usersChange(follower, mark)
	if err := m.node.applyUsers(ctx, users, problem); err != nil {
		return err
	}
	o := cluster.FollowMark{StandbyMark: cluster.StandbyMark{Cut: cluster.Cut{Time: next, Shards: map[uint32]cluster.Position{}}, Before: d.Mark.Moment()}}
	for shard, at := range mark.Shards {
		o.Shards[shard] = cluster.Position(at)
	}
	_, err := m.Meta.Load().Do(ctx, o)
	return err
}

// cachedMark returns the source's complete mark of a time if this node has read it, and otherwise nil.
func (n *Node) cachedMark(moment int64) (*backup.Follower, *backup.Mark) {
	p := n.standby.place.Load()
	if p == nil {
		return nil, nil
	}
	return p.Follower, p.CachedMark(moment)
}

// fetchMark reads a mark for cachedMark in the background, since a promotion by force must not wait for an unreachable file system.
func (n *Node) fetchMark(ctx context.Context, source string, moment int64) {
	if !n.standby.reading.CompareAndSwap(false, true) {
		return
	}
	go func() {
		defer n.standby.reading.Store(false)
		ctx := backup.WithRetries(ctx, &backup.Retries{Brief: true})
		follower, err := n.openFollowed(ctx, source)
		if err == nil {
			_, err = follower.Mark(ctx, moment)
		}
		if err == nil {
			notify(n.standby.progress)
		} else if ctx.Err() == nil {
			n.noteFollowed(source, err)
		}
	}()
}

// watchMark wakes followSource when the document has another mark, or a promotion.
func (m *Member) watchMark(ctx context.Context) {
	mark, promoted := int64(0), false
	for v := range m.Meta.Load().Views(ctx, time.Hour) {
		if d := v.Document; d.Mark.Moment() != mark || (d.Promoted != nil) != promoted {
			mark, promoted = d.Mark.Moment(), d.Promoted != nil
			notify(m.node.standby.wake)
		}
	}
}

// adopt has shards own slots that have no owner after a promotion by force. The first steps are those that keep the slots' data; once one has worked, the
// next look finds the others.
func (m *Member) adopt(ctx context.Context, orphans []cluster.Orphan) {
	for _, o := range orphans {
		replies, err := m.logOf(o.Shard).Propose(ctx, [][][]byte{command.SlotsArgs(command.SlotsOwn, o.Migration, o.Attempt, o.Slots)})
		if err == nil {
			err = replies[0].Err()
		}
		if err == nil {
			m.node.log.Warn("slots that were on their way between shards have an owner again", "shard", o.Shard, "slots", o.Slots)
			return
		}
	}
}

// standbyShards asks all nodes how far the shards are that they lead.
func (m *Member) standbyShards(ctx context.Context, v *cluster.View) map[uint32]cluster.StandbyShard {
	shards := map[uint32]cluster.StandbyShard{}
	add := func(list []cluster.StandbyShard) {
		for _, s := range list {
			shards[s.Shard] = s
		}
	}
	add(standbyShards{m.node}.Shards())
	for _, s := range m.otherStatuses(ctx, v) {
		add(s.Standby)
	}
	return shards
}

// slotsIn lists the slots of a table that are in a state, and of one migration if it is not 0.
func slotsIn(t *keyspace.SlotTable, state keyspace.SlotState, migration uint64) []cluster.Range {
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

// importsOf lists the imports that a shard has not ended.
func importsOf(keys *keyspace.Keyspace) (list []cluster.StandbyImport) {
	t := keys.Slots()
	if !t.Any(keyspace.Importing) {
		return nil
	}
	for slot := range uint16(keyspace.SlotCount) {
		id := t.Migration(slot)
		if t.State(slot) == keyspace.Importing && !slices.ContainsFunc(list, func(i cluster.StandbyImport) bool { return i.Migration == id }) {
			list = append(list, cluster.StandbyImport{Migration: id, Attempt: keys.Attempt(id), Slots: slotsIn(t, keyspace.Importing, id)})
		}
	}
	return list
}
