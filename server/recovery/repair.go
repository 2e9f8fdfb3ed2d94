package recovery

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/node"
)

// A repair works on a stopped node, and only on the groups of which that node is the only voter. Other replicas repair
// themselves while they run (raftfsm/repair.go). Learners do not count, because they stay empty if the voter cannot send a snapshot.
// For each damaged store it builds a new one:
//
//   - If a backup and the logs after it lead exactly to the store's checkpoint, the lost records come from there, and
//     nothing changes for clients.
//   - Otherwise the lost keys are dropped, with the operator's consent. The log is then replayed here, because writes
//     that depend on a lost key must be dropped with it.
//
// The damaged store stays in place until the new one is complete, so an interrupted repair can be run again.

// RepairOptions configures Repair.
type RepairOptions struct {
	// Backups opens the backup location. It is nil if there is none.
	Backups func() (*backup.Location, error)
	// AcceptOlder allows a lost key to get its value from a backup that may lack later writes.
	AcceptOlder bool
	// DropLost allows keys and log entries to be dropped if they cannot be restored.
	DropLost bool
	Out      io.Writer
}

// ErrDataLost means that Repair has left damage, because it could be removed only by dropping data.
var ErrDataLost = errors.New("the data listed above cannot be restored, and was left as it is: name a backup location with --from, or pass --drop-lost to continue without it")

// repairJob is the state of one call of Repair.
type repairJob struct {
	RepairOptions
	lostLog bool // the log has been cut, so every shard may have lost its latest writes
	node    *node.Offline
	id      datadir.Identity
	dir     string
}

// say prints a line of the report, which is best effort.
func (r *repairJob) say(format string, args ...any) { _, _ = fmt.Fprintf(r.Out, format+"\n", args...) }

// Repair verifies the log and the stores in the configured data directory, reports the damage to o.Out, and repairs it
// as far as the options allow.
func Repair(ctx context.Context, c *config.Config, o RepairOptions, log *slog.Logger) (err error) {
	id, known, err := datadir.LoadIdentity(c.Load().Dir)
	if err != nil {
		return err
	}
	if !known || id.Cluster == "" || id.Restoring != "" || id.Recovering {
		return fmt.Errorf("%s is not the data directory of a server", c.Load().Dir)
	}
	dirLock, err := datadir.Lock(c.Load().Dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, dirLock.Close()) }()
	defer datadir.KeepOwner(c.Load().Dir, o.Out)
	r := &repairJob{RepairOptions: o, id: id, dir: c.Load().Dir}
	if err := r.repairNodeFiles(c, log); err != nil {
		return err
	}
	if r.node, err = node.OpenOffline(c, log, true, nil); errors.Is(err, aof.ErrDamaged) || store.IsMediaError(err) {
		if err = r.repairLog(c, log); err == nil {
			r.node, err = node.OpenOffline(c, log, true, nil)
		}
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.node.Close(ctx)) }()
	r.node.SetIdentity(id, placeholderAddress)
	shards, err := r.node.Shards()
	if err != nil {
		return err
	}
	for _, group := range append([]uint32{metadata.MetaGroup}, shards...) {
		if membership := raftfsm.StoredMembership(r.node.Stable(group)); membership == raftfsm.HasVoters {
			r.say("%s: it has other replicas, from which the running server repairs it", groupName(group))
		} else if failure := r.repairGroup(ctx, group); failure != nil {
			if membership == raftfsm.HasLearners {
				failure = fmt.Errorf("%w; if another replica has the data, start the server instead, which repairs itself from that", failure)
			}
			err = errors.Join(err, fmt.Errorf("%s: %w", groupName(group), failure))
			if errors.Is(failure, raftfsm.ErrVotesLost) { // a rebuilt store would make this node its shard's only member
				break
			}
		}
	}
	return err
}

// repairNodeFiles rewrites a damaged node.json from its copy, and sets a damaged raft.db aside.
func (r *repairJob) repairNodeFiles(c *config.Config, log *slog.Logger) error {
	identityDamage, identityErr := r.id.Scrub(c.Load().Dir)
	stableDamage, stableErr := datadir.Dir{Path: c.Load().Dir, FS: vfs.Default, Log: log}.SetAsideDamagedStable()
	if damage := errors.Join(identityDamage, stableDamage); damage != nil {
		r.say("%v", damage)
	}
	return errors.Join(identityErr, stableErr)
}

// restoreStable rebuilds a group's records in raft.db, if they are lost.
func (r *repairJob) restoreStable(group uint32, e *engine.Engine) error {
	restored, err := raftfsm.RestoreStable(raftfsm.ForEngine(e, r.id.Cluster, group), r.node.Log(group), r.node.Stable(group), raft.ServerID(r.id.Node))
	if restored && err == nil {
		r.say("%s: its term in raft.db has been rebuilt from the log", groupName(group))
	}
	return err
}

func groupName(group uint32) string {
	if group == metadata.MetaGroup {
		return "the meta group"
	}
	return fmt.Sprintf("shard %d", group)
}

// repairLog continues a damaged log with the entries before the damage.
func (r *repairJob) repairLog(c *config.Config, log *slog.Logger) error {
	losses, err := node.RepairLog(c, log, r.DropLost)
	if err != nil {
		return err
	}
	r.say("the log is damaged")
	for _, l := range losses {
		if l.Known > l.Last {
			r.say("%s: entry %d of the log is unreadable; the writes of entries %d to %d are lost", groupName(l.Group), l.Last+1, l.Last+1, l.Known)
		} else {
			r.say("%s: the log is readable up to entry %d; later writes, if there were any, are lost", groupName(l.Group), l.Last)
		}
	}
	if len(losses) > 0 && !r.DropLost {
		return errors.New("nothing has been changed: restore the latest writes from a backup location with `larder restore`, or pass --drop-lost to continue without them")
	}
	if !r.DropLost {
		return errors.New("nothing has been changed: start the server, which fetches the log from the other nodes")
	}
	r.say("the log has been replaced by its readable entries")
	r.lostLog = true
	return nil
}

// repairGroup verifies a group's store, and replaces it if it is damaged.
func (r *repairJob) repairGroup(ctx context.Context, group uint32) error {
	var cause error // why the store is useless
	var dropped, hasFeeds bool
	err := r.node.WithScratchEngine("store", group, restoreFrontBytes, func(repaired *engine.Engine) (replace bool, err error) {
		opened := false
		err = r.node.WithDamagedEngine(group, func(error) {}, func(damaged *engine.Engine) (err error) {
			if cause = r.checkContinues(damaged, group); cause != nil {
				return nil
			}
			opened, hasFeeds = true, hasOwnFeeds(damaged)
			if err := r.restoreStable(group, damaged); err != nil {
				return err
			}
			unrestored, err := r.restoreFiles(ctx, group, damaged)
			if err != nil {
				return err
			}
			s, err := damaged.Keys().NewSalvage()
			if err != nil {
				return err
			}
			defer func() { err = errors.Join(err, s.Close()) }()
			if n := s.Hollow(); n > 0 {
				r.say("%s: %d deleted keys have returned without contents after a move; the server removes them", groupName(group), n)
			}
			replace = unrestored || len(s.Losses()) > 0 || s.LacksNodes()
			if !replace {
				r.say("%s: intact", groupName(group))
				return nil
			}
			dropped, err = r.salvage(ctx, group, s, damaged, repaired)
			return err
		})
		if !opened && errors.Is(err, store.ErrCorrupt) {
			cause, err = err, nil
		}
		if cause == nil || err != nil {
			return replace, err
		}
		r.say("%s: the store cannot be used: %v", groupName(group), cause)
		if dropped, err = r.rebuild(ctx, group, repaired); err != nil {
			return false, err
		}
		return true, r.restoreStable(group, repaired)
	})
	// The log may have created a feed. A replica without a recorded membership may be empty, or have other members.
	hasFeeds = hasFeeds || group != metadata.MetaGroup && raftfsm.StoredMembership(r.node.Stable(group)) == raftfsm.Alone
	if err == nil && !dropped && r.lostLog && hasFeeds {
		if _, err = r.node.TakeOver(ctx, group, 1); errors.Is(err, raftfsm.ErrNothingHeld) { // appends the reset records
			err = nil
		}
	}
	if err != nil || !dropped {
		return err
	}
	return r.node.WithEngine(group, governor.MinFront, node.RandomID, func(e *engine.Engine) error {
		return raftfsm.Adopt(raftfsm.ForEngine(e, r.id.Cluster, group), r.node.Log(group), r.node.Stable(group), r.node.SyncLog)
	})
}

// restoreFiles verifies the files of a store, and restores those that the store has a second copy of. It reports whether
// damage remains.
func (r *repairJob) restoreFiles(ctx context.Context, group uint32, e *engine.Engine) (damaged bool, err error) {
	err = e.Store().Scrub(func(int) error { return ctx.Err() }, func(damage error) { r.say("%s: %v", groupName(group), damage) })
	if errors.Is(err, store.ErrCorrupt) {
		return true, nil
	}
	return false, err
}

// checkContinues returns an error if entries are missing between the store's checkpoint and the log.
func (r *repairJob) checkContinues(e *engine.Engine, group uint32) error {
	first, err := r.node.Log(group).FirstIndex()
	if index, _, _, _, _ := e.Durable(); err == nil && first > index+1 {
		err = fmt.Errorf("it ends at entry %d, and the log begins at entry %d", index, first)
	}
	return err
}

// rebuild fills an empty engine with the whole shard, from a backup and the logs. It reports whether the keys are
// dropped, because the backup omits them.
func (r *repairJob) rebuild(ctx context.Context, group uint32, e *engine.Engine) (dropped bool, err error) {
	last, err := r.node.Log(group).LastIndex()
	if err != nil {
		return false, err
	}
	// raft.db may be lost, but the log can still show other members. A damaged entry is no obstacle to using a backup.
	if held, _ := raftfsm.Inspect(raftfsm.ForEngine(e, r.id.Cluster, group), r.node.Log(group), r.node.Stable(group)); len(held.Servers) > 1 &&
		raftfsm.StoredMembership(r.node.Stable(group)) == raftfsm.Unrecorded {
		return false, raftfsm.ErrVotesLost
	}
	end := backup.Position{Index: last, Term: math.MaxInt64} // any term, if the entry is damaged
	if term, err := r.node.Log(group).Term(last); err == nil {
		end.Term = term
	}
	if dropped, err = r.restoreUpTo(ctx, group, e, end); err != nil {
		return false, err
	}
	index, term, _, _, _ := e.Durable()
	if index < last || last == 0 {
		return false, fmt.Errorf("no backup reaches the start of the log, so the store cannot be rebuilt: name a backup location with --from, or %s", raftfsm.ReplaceDataDirectory)
	}
	switch {
	case !dropped:
		r.say("%s: rebuilt up to entry %d; no write is lost", groupName(group), index)
	case r.DropLost:
		r.say("%s: rebuilt without keys, because its databases have BACKUP no; take a new backup", groupName(group))
		index++ // see replayWithoutLost
	default:
		r.say("%s: all keys are lost, because its databases have BACKUP no", groupName(group))
		return false, ErrDataLost
	}
	return dropped, r.checkpointAlone(e, backup.Position{Index: index, Term: term})
}

// salvage fills the empty engine repaired from a damaged one. It reports whether that has replayed the log.
func (r *repairJob) salvage(ctx context.Context, group uint32, s *keyspace.Salvage, damaged, repaired *engine.Engine) (replayed bool, err error) {
	r.printLosses(group, s)
	if !s.LacksNodes() {
		complete, err := r.completeFromBackup(ctx, group, s, damaged, repaired)
		if err != nil {
			return false, err
		}
		if !complete {
			return r.dropLost(ctx, group, s, repaired)
		}
		r.say("%s: repaired; no write is lost", groupName(group))
		return false, nil
	}
	if len(s.Losses()) == 0 {
		return r.dropLost(ctx, group, s, repaired)
	}
	// A backup supplies only the records that are unreadable, so its result needs a salvage of its own.
	err = r.node.WithScratchEngine("readable", group, restoreFrontBytes, func(readable *engine.Engine) (_ bool, err error) {
		complete, err := r.completeFromBackup(ctx, group, s, damaged, readable)
		if err != nil {
			return false, err
		}
		if !complete {
			replayed, err = r.dropLost(ctx, group, s, repaired)
			return false, err
		}
		r.say("%s: the backup has all unreadable records; only keys that are named again below are lost", groupName(group))
		rest, err := readable.Keys().NewSalvage()
		if err != nil {
			return false, err
		}
		if len(rest.Losses()) > 0 {
			return false, errors.Join(rest.Losses()[0].Cause, rest.Close())
		}
		replayed, err = r.salvage(ctx, group, rest, readable, repaired)
		return false, errors.Join(err, rest.Close())
	})
	return replayed, err
}

// completeFromBackup fills the empty engine e with the damaged checkpoint, if a backup has its unreadable records.
func (r *repairJob) completeFromBackup(ctx context.Context, group uint32, s *keyspace.Salvage, damaged, e *engine.Engine) (complete bool, err error) {
	to, err := e.Store().NewReplacement()
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, to.Abort()) }()
	err = r.node.WithScratchEngine("backup", group, restoreFrontBytes, func(earlier *engine.Engine) (_ bool, err error) {
		complete, err = r.useBackup(ctx, group, s, damaged, earlier, to)
		return false, err
	})
	if err != nil || !complete {
		return false, err
	}
	return true, e.Install(ctx, to)
}

// dropLost is salvage without the lost keys, if the options allow that.
func (r *repairJob) dropLost(ctx context.Context, group uint32, s *keyspace.Salvage, repaired *engine.Engine) (replayed bool, err error) {
	switch {
	case group == metadata.MetaGroup:
		return false, fmt.Errorf("the cluster metadata is lost; %s", raftfsm.ReplaceDataDirectory)
	case !r.DropLost && (len(s.Lost()) > 0 || !r.AcceptOlder):
		return false, ErrDataLost
	}
	to, err := repaired.Store().NewReplacement()
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, to.Abort()) }()
	if err := s.WriteRest(to); err != nil {
		return false, err
	}
	if err := repaired.Install(ctx, to); err != nil {
		return false, err
	}
	return true, r.replayWithoutLost(ctx, group, s, repaired)
}

// printLosses prints the damaged files and the lost keys.
func (r *repairJob) printLosses(group uint32, s *keyspace.Salvage) {
	if losses := s.Losses(); len(losses) > 0 {
		r.say("%s: %d records or ranges of records are unreadable; the first error: %v", groupName(group), len(losses), losses[0].Cause)
	}
	for _, l := range s.Lost() {
		if l.Key != nil {
			r.say("%s: unreadable: database %d, key %q", groupName(group), l.DB, l.Key)
		} else {
			r.say("%s: unreadable: database %d, unknown keys in slots %d to %d", groupName(group), l.DB, l.FromSlot, l.ToSlot)
		}
	}
}

// useBackup restores the shard into the empty engine earlier. If that reaches the damaged checkpoint, it writes the
// complete checkpoint to the replacement and returns true. Otherwise it takes older values, if they are accepted.
func (r *repairJob) useBackup(ctx context.Context, group uint32, s *keyspace.Salvage, damaged, earlier *engine.Engine, to *store.Replacement) (complete bool, err error) {
	want, _ := damaged.Store().Meta()
	if len(s.Losses()) > 0 {
		isEmptied, err := r.restoreUpTo(ctx, group, earlier, backup.Position{Index: want.Index, Term: want.Term})
		if err != nil {
			return false, err
		}
		if isEmptied {
			r.say("%s: the backup lacks its keys, because its databases have BACKUP no", groupName(group))
			return false, nil
		}
	}
	view, err := earlier.Store().View()
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, view.Close()) }()
	switch got, _ := view.Meta(); {
	case len(s.Losses()) == 0, got.Index == want.Index && got.Term == want.Term && bytes.Equal(got.State, want.State):
		return true, s.Complete(to, view)
	case got.Index == 0:
	case r.AcceptOlder:
		taken, err := s.TakeOlder(view)
		r.say("%s: %d keys have their values as of entry %d instead of %d", groupName(group), taken, got.Index, want.Index)
		return false, err
	default:
		r.say("%s: the backup ends at entry %d, and the store is at entry %d; --accept-older takes the values of the keys named above from it, although they may have changed since",
			groupName(group), got.Index, want.Index)
	}
	return false, nil
}
