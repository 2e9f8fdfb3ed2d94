package command

import (
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
)

// Most commands on a single key name their keyspace event in Command.Event, and Command.Run emits it if the key
// changed. The handlers of the other commands emit the events below, in the same order as redis-server.

// Events of keys, strings and collections.
var (
	eventSet        = keyspace.Event{Class: keyspace.ClassString, Name: "set"}
	eventIncrBy     = keyspace.Event{Class: keyspace.ClassString, Name: "incrby"}
	eventIncrFloat  = keyspace.Event{Class: keyspace.ClassString, Name: "incrbyfloat"}
	eventSetBit     = keyspace.Event{Class: keyspace.ClassString, Name: "setbit"}
	eventExpire     = keyspace.Event{Class: keyspace.ClassGeneric, Name: "expire"}
	eventPersist    = keyspace.Event{Class: keyspace.ClassGeneric, Name: "persist"}
	eventBless      = keyspace.Event{Class: keyspace.ClassGeneric, Name: "bless"}
	eventUnbless    = keyspace.Event{Class: keyspace.ClassGeneric, Name: "unbless"}
	eventEvicted    = keyspace.Event{Class: keyspace.ClassEvicted, Name: "evicted"}
	eventRestore    = keyspace.Event{Class: keyspace.ClassGeneric, Name: "restore"}
	eventRenameFrom = keyspace.Event{Class: keyspace.ClassGeneric, Name: "rename_from"}
	eventRenameTo   = keyspace.Event{Class: keyspace.ClassGeneric, Name: "rename_to"}
	eventMoveFrom   = keyspace.Event{Class: keyspace.ClassGeneric, Name: "move_from"}
	eventMoveTo     = keyspace.Event{Class: keyspace.ClassGeneric, Name: "move_to"}
	eventCopyTo     = keyspace.Event{Class: keyspace.ClassGeneric, Name: "copy_to"}
	eventLPush      = keyspace.Event{Class: keyspace.ClassList, Name: "lpush"}
	eventRPush      = keyspace.Event{Class: keyspace.ClassList, Name: "rpush"}
	eventLPop       = keyspace.Event{Class: keyspace.ClassList, Name: "lpop"}
	eventRPop       = keyspace.Event{Class: keyspace.ClassList, Name: "rpop"}
	eventSortStore  = keyspace.Event{Class: keyspace.ClassList, Name: "sortstore"}
	eventSAdd       = keyspace.Event{Class: keyspace.ClassSet, Name: "sadd"}
	eventSRem       = keyspace.Event{Class: keyspace.ClassSet, Name: "srem"}
	eventZAdd       = keyspace.Event{Class: keyspace.ClassZSet, Name: "zadd"}
	eventZRem       = keyspace.Event{Class: keyspace.ClassZSet, Name: "zrem"}
	eventZIncr      = keyspace.Event{Class: keyspace.ClassZSet, Name: "zincr"}
	eventZPopMin    = keyspace.Event{Class: keyspace.ClassZSet, Name: "zpopmin"}
	eventZPopMax    = keyspace.Event{Class: keyspace.ClassZSet, Name: "zpopmax"}
	eventXAdd       = keyspace.Event{Class: keyspace.ClassStream, Name: "xadd"}
	eventXDel       = keyspace.Event{Class: keyspace.ClassStream, Name: "xdel"}
	eventXTrim      = keyspace.Event{Class: keyspace.ClassStream, Name: "xtrim"}
)

// Events of hash fields and set members with TTLs. See also keyspace.ExpiredFields.
var (
	eventSExpire  = keyspace.Event{Class: keyspace.ClassSet, Name: "sexpire"}
	eventSPersist = keyspace.Event{Class: keyspace.ClassSet, Name: "spersist"}

	eventHSet     = keyspace.Event{Class: keyspace.ClassHash, Name: "hset"}
	eventHDel     = keyspace.Event{Class: keyspace.ClassHash, Name: "hdel"}
	eventHExpire  = keyspace.Event{Class: keyspace.ClassHash, Name: "hexpire"}
	eventHPersist = keyspace.Event{Class: keyspace.ClassHash, Name: "hpersist"}
)

// Events of consumer groups.
var (
	eventXCreateGroup    = keyspace.Event{Class: keyspace.ClassStream, Name: "xgroup-create"}
	eventXSetGroupID     = keyspace.Event{Class: keyspace.ClassStream, Name: "xgroup-setid"}
	eventXDestroyGroup   = keyspace.Event{Class: keyspace.ClassStream, Name: "xgroup-destroy"}
	eventXCreateConsumer = keyspace.Event{Class: keyspace.ClassStream, Name: "xgroup-createconsumer"}
	eventXRemoveConsumer = keyspace.Event{Class: keyspace.ClassStream, Name: "xgroup-delconsumer"}
)

// Events of commands that store a computed set or sorted set.
var (
	eventSInterStore = keyspace.Event{Class: keyspace.ClassSet, Name: "sinterstore"}
	eventSUnionStore = keyspace.Event{Class: keyspace.ClassSet, Name: "sunionstore"}
	eventSDiffStore  = keyspace.Event{Class: keyspace.ClassSet, Name: "sdiffstore"}
	eventGeoSearch   = keyspace.Event{Class: keyspace.ClassZSet, Name: "geosearchstore"}
	eventGeoRadius   = keyspace.Event{Class: keyspace.ClassZSet, Name: "georadiusstore"}
	eventZRangeStore = keyspace.Event{Class: keyspace.ClassZSet, Name: "zrangestore"}
	eventZStore      = [...]keyspace.Event{
		zOpUnion: {Class: keyspace.ClassZSet, Name: "zunionstore"},
		zOpInter: {Class: keyspace.ClassZSet, Name: "zinterstore"},
		zOpDiff:  {Class: keyspace.ClassZSet, Name: "zdiffstore"},
	}
)

// initEvents sets event and reportsMisses, which Run needs, for c and its subcommands.
func (c *Command) initEvents() {
	c.reportsMisses = c.Gets || slices.ContainsFunc(c.Keys, func(s KeySpec) bool { return s.Use&RO != 0 })
	for i := range c.Sub {
		c.Sub[i].initEvents()
	}
	if c.Event != "" {
		c.event = keyspace.Event{Class: groups[c.Group].class, Name: c.Event}
	}
}

// emitStoreEvent emits the event for a destination key: e if a result was stored, or del if the result was empty and
// the key existed.
func emitStoreEvent(tx *keyspace.Tx, key []byte, e keyspace.Event, stored, existed bool) {
	switch {
	case stored:
		tx.Tell(tx.DB(), key, e)
	case existed:
		tx.Tell(tx.DB(), key, keyspace.Deleted)
	}
}

// noteOverwrites records the types of the keys whose values the command may replace, for listeners that report
// overwrites.
func (c *Command) noteOverwrites(tx *keyspace.Tx, args [][]byte) {
	if c.Flags&Write == 0 || c.Flags&RunsScript != 0 || c == execCommand {
		return
	}
	if strings.TrimPrefix(c.Name, internalPrefix) == "COPY" {
		db := int64(tx.DB())
		for _, i := range Lookup([]byte("COPY")).databaseArgs(args) {
			db, _ = value.ParseInt(args[i])
		}
		if db >= 0 && db < keyspace.Databases {
			tx.MayOverwrite(int(db), args[2])
		}
		return
	}
	positions, _ := c.KeyPositions(args, nil) // the handler reports invalid arguments
	for _, i := range positions {
		tx.MayOverwrite(tx.DB(), args[i])
	}
}

// addFieldsOfPairs records the fields of a list of field-value pairs for the command's next event.
func addFieldsOfPairs(tx *keyspace.Tx, pairs [][]byte) {
	for i := 0; i < len(pairs); i += 2 {
		tx.AddSubkey(pairs[i])
	}
}
