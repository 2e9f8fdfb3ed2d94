package recovery

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/datadir"
)

// restoreUpTo brings an empty engine as close to an entry as the newest backup, the archived log and the node's log
// allow. isEmptied reports that the result lacks all keys, because the backup omits them.
func (r *repairJob) restoreUpTo(ctx context.Context, group uint32, e *engine.Engine, last backup.Position) (isEmptied bool, err error) {
	target := last.Index
	first, err := r.node.Log(group).FirstIndex()
	if err != nil {
		return false, err
	}
	for from := first; from <= target; from = first { // the entries before a damaged one are of no use
		damaged, end, cause := r.node.Log(group).NextDamaged(from)
		if cause == nil || damaged > target {
			break
		}
		first = end + 1
	}
	if first != 1 && r.Backups != nil && group != metadata.MetaGroup {
		if err := r.loadBackup(ctx, group, e, last); err != nil {
			return false, fmt.Errorf("the backup cannot be used; --no-backup continues without it: %w", err)
		}
		isEmptied = e.Keys().OmitsKeys()
	}
	index, term, _, _, _ := e.Durable()
	if first == 0 || first > index+1 {
		return isEmptied, nil
	}
	if own, err := r.node.Log(group).Term(index); err == nil && own != term {
		return false, fmt.Errorf("the backup cannot be used; --no-backup continues without it: entry %d of term %d: %w", index, term, backup.ErrBranch)
	}
	entries := r.localEntries(ctx, group, target)
	if isEmptied { // later writes would turn into wrong values without the earlier ones
		entries = withoutKeys(entries)
	}
	return isEmptied, backup.ApplyEntries(e, entries, nil)
}

// withoutKeys passes entries through engine.WithoutKeys.
func withoutKeys(entries backup.EntriesAfter) backup.EntriesAfter {
	return func(after uint64) iter.Seq2[backup.Entry, error] {
		return func(yield func(backup.Entry, error) bool) {
			for e, err := range entries(after) {
				if err == nil && e.Data != nil {
					e.Data, err = engine.WithoutKeys(e.Data)
				}
				if !yield(e, err) {
					return
				}
			}
		}
	}
}

// loadBackup installs the shard's snapshot from the newest backup, and applies the archived log up to target.
func (r *repairJob) loadBackup(ctx context.Context, group uint32, e *engine.Engine, target backup.Position) error {
	location, err := r.Backups()
	if err != nil {
		return err
	}
	t := backup.ShardTarget{Cluster: r.id.Cluster, Shard: group, Origin: r.origin(), Seed: r.id.Seed, Limit: target}
	plan, err := location.PlanShard(ctx, t) // the node's own log may have the rest
	if err != nil {
		return err
	}
	for _, warning := range plan.Warnings() {
		r.say("warning: %s", warning)
	}
	s := &plan.Shards[0]
	r.say("%s: reading backup %s", groupName(group), plan.Backup.Name)
	if err := backup.InstallSnapshot(ctx, e, plan.Backup, s.State); err != nil {
		return err
	}
	return backup.ApplyEntries(e, plan.PlannedEntries(ctx, s), nil)
}

// origin returns the cluster's origin. The metadata may be damaged too, and the backup location then has to supply the positions.
func (r *repairJob) origin() metadata.Origin {
	var d *metadata.Cluster
	_ = r.node.WithDamagedEngine(metadata.MetaGroup, func(error) {}, func(e *engine.Engine) error {
		if err := r.node.CatchUp(e, metadata.MetaGroup); err != nil {
			return err
		}
		read, err := control.Read(e)
		d = &read
		return err
	})
	return d.KnownOrigin(datadir.LoadOrigin(r.dir, r.id.Cluster))
}

// localEntries returns the entries of the node's log, up to and including last.
func (r *repairJob) localEntries(ctx context.Context, group uint32, last uint64) backup.EntriesAfter {
	return func(after uint64) iter.Seq2[backup.Entry, error] { return r.localEntriesAfter(ctx, group, after, last) }
}

func (r *repairJob) localEntriesAfter(ctx context.Context, group uint32, after, last uint64) iter.Seq2[backup.Entry, error] {
	return func(yield func(backup.Entry, error) bool) {
		read, _ := raftfsm.ReplayReader(r.node.Log(group), after) // an unreadable entry fails the replay only if that reaches it
		for index := after + 1; index <= last; index++ {
			var l raft.Log
			err := ctx.Err()
			if err == nil {
				err = read(index, &l)
			}
			if l.Type != raft.LogCommand {
				l.Data = nil
			}
			if !yield(backup.Entry{Index: l.Index, Term: l.Term, Data: l.Data}, err) {
				return
			}
		}
	}
}

// replayWithoutLost applies the node's log to a salvaged store, and then deletes the keys whose values depend on lost
// ones. The result has an index of its own, so that the archived log does not appear to lead to it.
func (r *repairJob) replayWithoutLost(ctx context.Context, group uint32, s *keyspace.Salvage, e *engine.Engine) error {
	last, err := r.node.Log(group).LastIndex()
	if err != nil {
		return err
	}
	s.Trace(e.Keys())
	if err := backup.ApplyEntries(e, r.localEntries(ctx, group, last), nil); err != nil {
		return err
	}
	lost, del, b := s.LostIn(e.Keys()), []byte("DEL"), &engine.Batch{}
	for _, k := range lost {
		if !r.DropLost {
			return ErrDataLost
		}
		r.say("%s: dropped: database %d, key %q", groupName(group), k.DB, k.Key)
		b.AddWrite(command.Lookup(del), k.DB, [][]byte{del, k.Key})
	}
	if hasOwnFeeds(e) {
		reset := []byte(command.ResetFeeds)
		b.AddWrite(command.Lookup(reset), 0, [][]byte{reset, []byte(keyspace.ResetByRestore)})
	}
	r.printDoubts(group, s, e)
	index, term, _, _, _ := e.Durable()
	// The ID of a reset record must exceed those of the records that a damaged log has lost.
	// The upgrade may not be finalized.
	if err := e.Apply(index+1, term, b.Seal(engine.Header{Level: metadata.MinLevel, Clock: time.Now().UnixMilli(), Offset: e.Keys().ClockOffset(), OddResets: e.Keys().ClockResets()%2 == 1}), nil); err != nil {
		return err
	}
	r.say("%s: repaired; take a new backup", groupName(group))
	return r.checkpointAlone(e, backup.Position{Index: index + 1, Term: term})
}

// hasOwnFeeds reports whether a shard has feeds that need a reset record after a loss. Those of a standby get one when
// it is promoted.
func hasOwnFeeds(e *engine.Engine) bool {
	return e.Keys().Feeds() != nil && e.Keys().Following() == nil
}

// printDoubts prints the data that is kept, although it may differ from what clients last saw.
func (r *repairJob) printDoubts(group uint32, s *keyspace.Salvage, e *engine.Engine) {
	for _, k := range s.OlderIn(e.Keys()) {
		r.say("%s: may be out of date: database %d, key %q", groupName(group), k.DB, k.Key)
	}
	for _, x := range s.Uncertain() {
		used := fmt.Sprintf("key %q", x.Key.Key)
		if x.Key.Key == nil {
			used = "its keys or random numbers"
		}
		r.say("%s: unknown effect: entry %d has a script that depends on database %d, %s; keys whose names it computes may lack its writes",
			groupName(group), x.Index, x.Key.DB, used)
	}
	if e.Keys().Feeds() != nil {
		r.say("%s: change feeds may lack records of the keys above, or have wrong ones", groupName(group))
	}
}

// checkpointAlone takes a checkpoint whose configuration has this node as the only member. The node publishes its real
// address when it starts.
func (r *repairJob) checkpointAlone(e *engine.Engine, at backup.Position) error {
	c, err := e.BeginCheckpoint()
	if err != nil {
		return err
	}
	defer c.Cancel()
	self := raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(r.id.Node), Address: placeholderAddress}
	return c.Commit(at.Index, at.Term, raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{self}}), at.Index)
}
