package command

import (
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
)

// WithoutKeys returns the part of a logged command that a copy of the shard without keys needs, or nil. That is what changes the
// slots, the settings, the functions, or the definitions of indexes and feeds. isSame reports whether it is the whole command.
func WithoutKeys(args [][]byte) (kept [][]byte, isSame bool) {
	cmd := Lookup(args[0])
	if cmd == nil {
		return nil, false
	}
	if cmd = cmd.Resolve(args); !cmd.ArityOK(len(args)) {
		return nil, false
	}
	switch cmd.Name {
	case internalPrefix + "IMPORT": // the seal needs an entry for each sequence number
		last := len(args) - 1
		return append(slices.Clone(args[:last]), keyspace.RecordsWithoutKeys(args[last])), false
	case AdoptFeed: // the streams are keys
		return [][]byte{[]byte(CreateFeed), args[1]}, false
	case internalPrefix + "SLOTS", setDatabases, CreateIndex, DropIndex, AlterIndex, SetAlias, DropAlias,
		CreateFeed, DropFeed, AlterFeed, LimitFeeds, ResetFeeds:
		return args, true
	case "FLUSHALL", "FLUSHDB", "SWAPDB", internalPrefix + "SWAPDB": // they drop indexes, and restart imports
		return args, true
	}
	if cmd.Flags&(Libraries|Write) == Libraries|Write {
		return args, true
	}
	return nil, false
}
