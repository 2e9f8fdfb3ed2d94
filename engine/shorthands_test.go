package engine

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// This file has the accessors and shorthands that only tests use.

// DetachedPast is Read with ReadOptions.Past.
func (e *Engine) DetachedPast(cmd *command.Command, db int, args [][]byte, now int64, seed uint64, w reply.Writer) error {
	_, err := e.Read(Call{Descriptor: cmd, DB: db, Args: args}, ReadOptions{Now: now, Seed: seed, Past: true}, w)
	return err
}

// DetachedScript is Read with ReadOptions.Whole. changes reports the outcome Changes.
func (e *Engine) DetachedScript(cmd *command.Command, db int, args [][]byte, now int64, seed uint64, stop func() error, w reply.Writer) (changes bool, err error) {
	outcome, err := e.Read(Call{Descriptor: cmd, DB: db, Args: args}, ReadOptions{Now: now, Seed: seed, Whole: true, Stop: stop}, w)
	return outcome == Changes, err
}

// KeysInSlot returns up to limit keys of a database in a slot, without those that have expired at now. It may block on disk I/O.
func (e *Engine) KeysInSlot(db int, slot uint16, limit int, now int64) (keys [][]byte, err error) {
	_, err = e.keys.Detach(nil, false, db, now, 0, func(tx *keyspace.Tx) { keys = tx.KeysInSlot(db, slot, limit) })
	return keys, err
}
