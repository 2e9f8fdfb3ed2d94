package node

import (
	"context"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/raftfsm"
)

// stateMachine returns the shard's engine as its Raft group uses it.
func (sh *Shard) stateMachine() raftfsm.Engine {
	e := raftfsm.ForEngine(sh.Engine, sh.Node.Member.ID.Cluster, sh.ID)
	if sh.Search == nil {
		return e
	}
	return dataMachine{e, sh}
}

// prepareStateMachine is called before a data shard replays its log, which ends at lastIndex.
func (sh *Shard) prepareStateMachine(lastIndex uint64) {
	sh.restoreUnfinishedScripts(lastIndex)
	sh.Engine.SetHistory(sh.replay)
}

// dataMachine is the state machine of a data shard: the engine, and the components that follow its log.
type dataMachine struct {
	raftfsm.Engine
	shard *Shard
}

// Apply keeps the log from running away from the search indexes and the checkpoints. The entry reaches the engine through the shard's
// ledgers, which keep the replies and messages that make forwarded calls run exactly once.
func (e dataMachine) Apply(index, term uint64, entry []byte, b *engine.Batch) error {
	e.shard.Search.BeforeApply(index, term)
	if b == nil {
		e.shard.yieldToCheckpoint()
	}
	if err := e.shard.ledgers.Apply(index, term, entry, b); err != nil {
		return err
	}
	e.shard.scrub.CaptureIfMarker(index, entry)
	e.shard.noteUndoneScripts()
	e.shard.saveUnfinishedScripts()
	return nil
}

// WarmTogether passes on an optional method of the engine, which the embedded interface would hide.
func (e dataMachine) WarmTogether(entries [][]byte) int {
	return e.shard.Engine.WarmTogether(entries)
}

func (e dataMachine) BeginCheckpoint() (raftfsm.Checkpoint, error) {
	c, err := e.Engine.BeginCheckpoint()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	return indexedCheckpoint{c, e.shard, ctx, cancel}, nil
}
