package engine

import "github.com/larder-db/larder/engine/command"

// WithoutKeys returns an entry with only the commands that command.WithoutKeys keeps, or nil if nothing of it is needed. Such
// entries lead from one keyspace.StateWithoutKeys to the slots and definitions of a later one.
//
// The result depends only on the entry, so the archives of all leaders agree. It is the entry itself if no command is changed, as for
// the empty entry of a restore point. A standby's entries are kept too, because its source has already removed their keys.
func WithoutKeys(entry []byte) ([]byte, error) {
	h, rest, err := DecodeHeader(entry)
	if err != nil || h.followed {
		return entry, err
	}
	var commands []byte
	var args [][]byte
	isSame := true
	for len(rest) > 0 {
		var db int
		if db, args, rest, err = NextCommand(rest, args[:0]); err != nil {
			return nil, err
		}
		kept, isWhole := command.WithoutKeys(args)
		isSame = isSame && isWhole
		if kept != nil {
			commands = appendCommand(commands, db, kept)
		}
	}
	switch {
	case isSame:
		return entry, nil
	case len(commands) == 0 && h.Correction == 0:
		return nil, nil
	}
	b := Batch{entry: append(make([]byte, entryHeader), commands...)}
	return b.Seal(h), nil
}
