package engine

import (
	"strconv"
	"strings"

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
	_, err = e.keys.DetachWith(keyspace.DetachOptions{DB: db, Now: now}, func(tx *keyspace.Tx) { keys = tx.KeysInSlot(db, slot, limit) })
	return keys, err
}

// SlotExport starts an export of slots, which produces the input for LARDER.IMPORT on another shard.
func (e *Engine) SlotExport(ranges []keyspace.SlotRange) *keyspace.SlotExport {
	return e.SlotExportIn(keyspace.AllDatabases(), ranges)
}

// ParseRefusal parses the text of an error reply. ok is false if the text is not a refusal.
func ParseRefusal(text string) (r Refusal, ok bool) {
	rest, ok := strings.CutPrefix(text, RefusalCode+" ")
	if !ok {
		return r, false
	}
	number, state, _ := strings.Cut(rest, " ")
	slot, err := strconv.ParseUint(number, 10, 16)
	if err != nil || slot >= keyspace.SlotCount {
		return r, false
	}
	for s := keyspace.Owned; s <= keyspace.Foreign; s++ {
		if s.String() == state {
			return Refusal{Slot: uint16(slot), State: s}, true
		}
	}
	return r, false
}

// dueKeys is keyspace.Keyspace.FindExpired without pacing.
func (e *Engine) dueKeys(now int64, limit, segments int) (keys []keyspace.Key, err error) {
	keys, _, err = e.keys.FindExpired(now, limit, segments, func() {})
	return keys, err
}
