package raftfsm

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// Keys that Raft uses in the stable store.
var (
	keyCurrentTerm = []byte("CurrentTerm")
	keyVoteTerm    = []byte("LastVoteTerm")
	keyCandidate   = []byte("LastVoteCand")
)

// ReplaceDataDirectory is the remedy for damage that neither other replicas nor `larder repair` can undo.
const ReplaceDataDirectory = "move the data directory aside; then restart a cluster member with cluster-join, " +
	"or restore a single node with `larder restore`"

var errStoreLost = errors.New("the store's directory was damaged, removed or replaced")

// reconcile makes the log continue from the store's checkpoint at index A. It fails if starting would lose acknowledged
// writes.
//
//	log                      checkpoint   action
//	begins above 1           none         fail: the store was lost
//	begins above A+1         A            fail: the entries in between were lost
//	ends below A             A            reset the log to a placeholder entry at A
//	has another term at A    A            reset the log to a placeholder entry at A
//	otherwise                A or none    replay from A+1
//
// The fourth case is a follower that installed a snapshot over an uncommitted log suffix. In the third case, unless a
// snapshot install was interrupted, the replica may have lost entries that it acknowledged. The same holds if log and
// store are empty and no group is being bootstrapped. In these two cases lossReason describes the loss; otherwise it is
// empty.
func reconcile(o *Options) (lossReason string, err error) {
	first, err := o.Log.FirstIndex()
	if err != nil {
		return "", fmt.Errorf("first index of the log: %w", err)
	}
	last, err := o.Log.LastIndex()
	if err != nil {
		return "", fmt.Errorf("last index of the log: %w", err)
	}
	index, term, encoded, _, ok := o.Engine.Durable()
	if !ok {
		if first > 1 {
			return "", fmt.Errorf("the log begins at entry %d but the store has no checkpoint: %w", first, errStoreLost)
		}
		if last == 0 && len(o.Bootstrap) == 0 {
			lossReason = reasonEmpty
		}
		return lossReason, checkTerm(o, last, 0)
	}
	if _, err := decodeConfiguration(encoded); err != nil {
		return "", fmt.Errorf("the store's checkpoint at %d: %w", index, err)
	}
	if suspect, _ := stableUint64(o.Stable, keySuspect); last == 0 && suspect != 0 { // it was empty, and has received files
		return reasonEmpty, resetLog(o, index, term)
	}
	if last < index {
		return fmt.Sprintf("its log ended at %d, before its checkpoint at %d", last, index), resetLog(o, index, term)
	}
	if first > index+1 {
		return "", fmt.Errorf("the log begins at entry %d but the store's checkpoint is at %d: the entries between are "+
			"missing, because the store is older than the log: %w", first, index, errStoreLost)
	}
	switch termInLog, err := termAt(o.Log, index); {
	case err == nil && termInLog != term:
		o.Logger.Warn("the log conflicts with the store's checkpoint; discarding the log", "shard", o.Group,
			"checkpoint", index, "term", term, "term-in-log", termInLog)
		return "", resetLog(o, index, term)
	case err != nil && (first <= index || !errors.Is(err, raft.ErrLogNotFound)):
		return "", fmt.Errorf("entry %d of the log, at the store's checkpoint: %w", index, err)
	}
	return "", checkTerm(o, last, term)
}

// resetLog replaces the log with a placeholder entry at the checkpoint, syncs it, and calls checkTerm.
func resetLog(o *Options, index, term uint64) error {
	if err := o.Log.Reset(index, term); err != nil {
		return fmt.Errorf("restart the log at the store's checkpoint at %d: %w", index, err)
	}
	if err := o.Sync(); err != nil {
		return fmt.Errorf("sync the log restarted at %d: %w", index, err)
	}
	return checkTerm(o, index, term)
}

// checkTerm fails if the stable store's term is below term or below the term of the log entry at index last. Such a
// replica could vote twice in one term.
func checkTerm(o *Options, last, term uint64) error {
	if last > 0 {
		lastTerm, err := termAt(o.Log, last)
		if err != nil {
			return fmt.Errorf("last entry %d of the log: %w", last, err)
		}
		term = max(term, lastTerm)
	}
	current, err := stableUint64(o.Stable, keyCurrentTerm)
	if err != nil {
		return err
	}
	if current < term {
		return fmt.Errorf("the stable store is in term %d but log and store are in term %d: its file was removed or "+
			"replaced by an older one; on a single node, run `larder repair`; otherwise %s", current, term, ReplaceDataDirectory)
	}
	return nil
}

// bootstrap writes the first configuration of a new group. It does nothing if the replica joins a group or already has
// state. Raft writes the term and then the first entry, and refuses to bootstrap again after a crash between the two,
// so the term is reset first. That is safe because a replica without a configuration cannot have voted.
func bootstrap(o *Options, config *raft.Config, log *logStore, snapshots raft.SnapshotStore) error {
	_, _, _, _, durable := o.Engine.Durable()
	if len(o.Bootstrap) == 0 || durable || log.lastAtOpen > 0 {
		return nil
	}
	term, err := stableUint64(o.Stable, keyCurrentTerm)
	if err != nil {
		return err
	}
	voted, err := stableUint64(o.Stable, keyVoteTerm)
	if err != nil {
		return err
	}
	if term > 1 || voted > 0 {
		return fmt.Errorf("the stable store is in term %d but log and store are empty: their files were removed; "+
			"%s", term, ReplaceDataDirectory)
	}
	if err := o.Stable.SetUint64(keyCurrentTerm, 0); err != nil {
		return fmt.Errorf("reset the term: %w", err)
	}
	err = raft.BootstrapCluster(config, log, o.Stable, snapshots, o.Transport, raft.Configuration{Servers: o.Bootstrap})
	if err != nil {
		return err
	}
	if err := o.Sync(); err != nil {
		return fmt.Errorf("sync the first entry: %w", err)
	}
	return nil
}

// stableUint64 reads a number from the stable store. A missing key reads as 0.
func stableUint64(s raft.StableStore, key []byte) (uint64, error) {
	v, err := s.GetUint64(key)
	if err != nil && err.Error() != errNotFound.Error() {
		return 0, fmt.Errorf("read %s from the stable store: %w", key, err)
	}
	return v, nil
}

// raiseTerm stores term if it is higher than the stored one.
func raiseTerm(s raft.StableStore, term uint64) error {
	current, err := stableUint64(s, keyCurrentTerm)
	if err != nil || current >= term {
		return err
	}
	if err := s.SetUint64(keyCurrentTerm, term); err != nil {
		return fmt.Errorf("raise the term: %w", err)
	}
	return nil
}
