package command

import (
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
)

// Most commands on one key have one event, which is a column of their row: Command.Run tells it if the key has changed. The
// handlers of the others tell theirs, in redis-server's order.

// The events that handlers tell.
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

// The events of fields of hashes, beside keyspace.ExpiredFields.
var (
	eventSExpire  = keyspace.Event{Class: keyspace.ClassSet, Name: "sexpire"}
	eventSPersist = keyspace.Event{Class: keyspace.ClassSet, Name: "spersist"}

	eventHSet     = keyspace.Event{Class: keyspace.ClassHash, Name: "hset"}
	eventHDel     = keyspace.Event{Class: keyspace.ClassHash, Name: "hdel"}
	eventHExpire  = keyspace.Event{Class: keyspace.ClassHash, Name: "hexpire"}
	eventHPersist = keyspace.Event{Class: keyspace.ClassHash, Name: "hpersist"}
)

// The events of groups of consumers.
var (
	eventXCreateGroup    = keyspace.Event{Class: keyspace.ClassStream, Name: "xgroup-create"}
	eventXSetGroupID     = keyspace.Event{Class: keyspace.ClassStream, Name: "xgroup-setid"}
	eventXDestroyGroup   = keyspace.Event{Class: keyspace.ClassStream, Name: "xgroup-destroy"}
	eventXCreateConsumer = keyspace.Event{Class: keyspace.ClassStream, Name: "xgroup-createconsumer"}
	eventXRemoveConsumer = keyspace.Event{Class: keyspace.ClassStream, Name: "xgroup-delconsumer"}
)

// The events of commands that store a calculated set.
var (
	eventSInterStore = keyspace.Event{Class: keyspace.ClassSet, Name: "sinterstore"}
	eventSUnionStore = keyspace.Event{Class: keyspace.ClassSet, Name: "sunionstore"}
	eventSDiffStore  = keyspace.Event{Class: keyspace.ClassSet, Name: "sdiffstore"}
	eventGeoSearch   = keyspace.Event{Class: keyspace.ClassZSet, Name: "geosearchstore"}
	eventGeoRadius   = keyspace.Event{Class: keyspace.ClassZSet, Name: "georadiusstore"}
	eventZRangeStore = keyspace.Event{Class: keyspace.ClassZSet, Name: "zrangestore"}
	eventZStore      = [...]keyspace.Event{
		zUnited:    {Class: keyspace.ClassZSet, Name: "zunionstore"},
		zCommon:    {Class: keyspace.ClassZSet, Name: "zinterstore"},
		zRemaining: {Class: keyspace.ClassZSet, Name: "zdiffstore"},
	}
)

// groupClasses are the classes of events in the column of a group's rows.
var groupClasses = map[string]keyspace.Class{
	"generic": keyspace.ClassGeneric, "string": keyspace.ClassString, "bitmap": keyspace.ClassString, "hash": keyspace.ClassHash,
	"list": keyspace.ClassList, "set": keyspace.ClassSet, "sorted-set": keyspace.ClassZSet, "hyperloglog": keyspace.ClassString, "geo": keyspace.ClassZSet,
	"stream": keyspace.ClassStream, "cache": keyspace.ClassString,
	"json": keyspace.ClassModule, "bloom": keyspace.ClassModule, "cms": keyspace.ClassModule, "topk": keyspace.ClassModule, "cuckoo": keyspace.ClassModule, "tdigest": keyspace.ClassModule,
}

// setEvent fills in what Run has to know of a row's events.
func (c *Command) setEvent() {
	c.misses = c.Gets || slices.ContainsFunc(c.Keys, func(s KeySpec) bool { return s.Use&RO != 0 })
	for i := range c.Sub {
		c.Sub[i].setEvent()
	}
	if c.Event != "" {
		c.event = keyspace.Event{Class: groupClasses[c.Group], Name: c.Event}
	}
}

// tellStored tells what became of a destination: it was stored anew, or, with nothing to store, deleted if it was there.
func tellStored(tx *keyspace.Tx, key []byte, e keyspace.Event, stored, there bool) {
	switch {
	case stored:
		tx.Tell(tx.DB(), key, e)
	case there:
		tx.Tell(tx.DB(), key, keyspace.Deleted)
	}
}

// noteOverwrites records the types of the keys whose values the command may replace.
func (c *Command) noteOverwrites(tx *keyspace.Tx, args [][]byte) {
	if c.Flags&Write == 0 || c.Flags&RunsScript != 0 || c == execRow {
		return
	}
	if strings.TrimPrefix(c.Name, internal) == "COPY" {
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

// addFieldsOfPairs records the fields of field-value pairs for the command's next event.
func addFieldsOfPairs(tx *keyspace.Tx, pairs [][]byte) {
	for i := 0; i < len(pairs); i += 2 {
		tx.AddSubkey(pairs[i])
	}
}
