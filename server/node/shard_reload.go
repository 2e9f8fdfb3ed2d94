package node

import (
	"errors"
	"fmt"
	"time"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/raftfsm"
)

// ErrNotReloaded means that Reload has changed nothing, because it would have needed damaged data.
var ErrNotReloaded = errors.New("a replica is damaged")

// prepareReload makes sure that a reload needs no damaged data, because it cannot be undone. If the entries since the last
// checkpoint do, it takes another.
func (sh *Shard) prepareReload() error {
	if sh.Group.Damage().Halted {
		return ErrNotReloaded
	}
	if err := sh.rehearseReplay(); errors.Is(err, aof.ErrDamaged) || errors.Is(err, store.ErrCorrupt) || store.IsMediaError(err) {
		if failure := sh.freshCheckpoint(); failure != nil {
			return fmt.Errorf("%w: %w; %w", ErrNotReloaded, err, failure)
		}
	}
	return nil
}

// rehearseReplay applies the entries since the last checkpoint to a copy of the store.
func (sh *Shard) rehearseReplay() error {
	if durable, _, _, _, _ := sh.Engine.Durable(); durable >= sh.Engine.AppliedIndex() {
		return nil
	}
	fork, err := sh.Engine.Fork(sh.Ctx)
	if err != nil {
		return err
	}
	err = sh.replay(fork.AppliedIndex(), sh.Engine.AppliedIndex(), func(index, term uint64, entry []byte) error { return fork.Apply(index, term, entry, nil) })
	return errors.Join(err, fork.Close())
}

// reload drops the front and rebuilds it from the store and the log. It waits for checkpoints and long reads in
// progress. After an error the shard's state is unusable.
func (sh *Shard) reload() error {
	for {
		err := sh.Engine.Reload(sh.replay)
		if !errors.Is(err, keyspace.ErrCheckpointing) && !errors.Is(err, keyspace.ErrViewed) {
			sh.Watches.TouchAll()
			return err
		}
		time.Sleep(time.Millisecond)
	}
}

// replay calls apply for each command entry in the log with an index in (from, to].
func (sh *Shard) replay(from, to uint64, apply func(index, term uint64, entry []byte) error) error {
	return raftfsm.HistoryOf(sh.raftLog)(from, to, apply)
}
