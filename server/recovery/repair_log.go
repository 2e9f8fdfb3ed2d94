package recovery

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/storage/replay"
)

// restoreUpTo brings an empty engine as close to an index as the newest backup, the archived log and the node's log
// allow.
func (r *repairJob) restoreUpTo(ctx context.Context, group uint32, e *engine.Engine, target uint64) error {
	first, err := r.node.Log(group).FirstIndex()
	if err != nil {
		return err
	}
	for from := first; from <= target; from = first { // the entries before a damaged one are of no use
		damaged, last, cause := r.node.Log(group).NextDamaged(from)
		if cause == nil || damaged > target {
			break
		}
		first = last + 1
	}
	if first != 1 && r.Backups != nil && group != cluster.MetaGroup {
		if err := r.loadBackup(ctx, group, e, target); err != nil {
			return fmt.Errorf("the backup cannot be used; --no-backup continues without it: %w", err)
		}
	}
	if index, _, _, _, _ := e.Durable(); first > 0 && first <= index+1 {
		return replay.ApplyEntries(e, r.localEntries(ctx, group, index, target), nil)
	}
	return nil
}

// loadBackup installs the shard's snapshot from the newest backup, and applies the archived log up to target.
func (r *repairJob) loadBackup(ctx context.Context, group uint32, e *engine.Engine, target uint64) error {
	history, err := r.Backups(r.id.Cluster)
	if err != nil {
		return err
	}
	plan, err := history.Plan(ctx, backup.Target{AcceptOlder: true}) // the node's own log may have the rest
	if err != nil {
		return err
	}
	for _, warning := range plan.Warnings() {
		r.say("warning: %s", warning)
	}
	i := slices.IndexFunc(plan.Shards, func(s backup.ShardPlan) bool { return s.State.ID == group })
	if i < 0 || plan.Shards[i].State.Index > target {
		return fmt.Errorf("backup %s does not have the shard as of entry %d or earlier", plan.Backup.Name, target)
	}
	s := &plan.Shards[i]
	r.say("%s: reading backup %s", groupName(group), plan.Backup.Name)
	if err := replay.InstallSnapshot(ctx, e, plan.Backup, s.State); err != nil {
		return err
	}
	return replay.ApplyEntries(e, func(yield func(backup.Entry, error) bool) {
		for entry, err := range plan.Beyond(ctx, s, s.State.Index) {
			if err == nil && entry.Index > target || !yield(entry, err) {
				return
			}
		}
	}, nil)
}

// localEntries yields the entries of the node's log after an index, up to and including last.
func (r *repairJob) localEntries(ctx context.Context, group uint32, after, last uint64) iter.Seq2[backup.Entry, error] {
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
	index, _, _, _, _ := e.Durable()
	s.Trace(e.Keys())
	if err := replay.ApplyEntries(e, r.localEntries(ctx, group, index, last), nil); err != nil {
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
	if err := e.Apply(index+1, term, b.Seal(engine.Header{Level: cluster.LastAutomaticLevel, Clock: time.Now().UnixMilli(), Offset: e.Keys().ClockOffset(), OddResets: e.Keys().ClockResets()%2 == 1}), nil); err != nil {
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
