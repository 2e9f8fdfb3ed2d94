package engine

import (
	"slices"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// TraceLoss updates the lost keys of s for an entry that is about to be applied to e, a salvaged copy in which those keys
// are absent. A command that overwrites a lost key makes its value known again. A command that reads one makes the
// values of all its keys unknown.
func (e *Engine) TraceLoss(s *keyspace.Salvage, entry []byte) error {
	_, commands, err := DecodeHeader(entry)
	for err == nil && len(commands) > 0 {
		var db int
		var args [][]byte
		if db, args, commands, err = NextCommand(commands, nil); err != nil || db >= keyspace.Databases {
			break // Apply reports it
		}
		if cmd := command.Lookup(args[0]); cmd == command.Exec() {
			err = command.EachNested(args, func(c command.Nested) error {
				e.traceCommand(s, c.Row, c.DB, c.Args)
				return nil
			})
		} else {
			e.traceCommand(s, cmd, db, args)
		}
	}
	return err
}

func (e *Engine) traceCommand(s *keyspace.Salvage, cmd *command.Command, db int, args [][]byte) {
	if cmd == nil || cmd == command.Exec() || cmd.IsRead() || !cmd.ArityOK(len(args)) {
		return
	}
	keys := new(keyFinder).add(nil, cmd, db, args)
	isLost := func(k keyspace.Key) bool { return s.IsLost(e.keys, k) }
	if !slices.ContainsFunc(keys, isLost) {
		return
	}
	for _, k := range keys {
		if isLost(k) || !cmd.Blind(args) {
			s.SetLost(e.keys, k, !cmd.Overwrites(args))
		}
	}
}
