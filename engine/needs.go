package engine

import (
	"bytes"
	"slices"
	"sync"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// needs collects the keys that commands name, divided by how much of a cold key has to be fetched. Bytes alias the commands.
type needs struct {
	values []keyspace.Key
	heads  []keyspace.Key // of blind commands
	// overwritten has the keys of commands that only replace them, if defersLookups is set. See addUndeferrable.
	overwritten []keyspace.Key
	finder      keyFinder

	hasPatterns   bool // a command finds further keys by a pattern
	hasScripts    bool
	defersLookups bool // see keyspace.Keyspace.DefersLookups
	setsTTLsAlone bool // see keyspace.Keyspace.SetsTTLsAlone
	hasReplies    bool // this replica answers the commands
}

// prefetchNeeds has the buffers of Engine.Prefetch, which several goroutines call.
var prefetchNeeds = sync.Pool{New: func() any { return new(needs) }}

// recycle returns n to prefetchNeeds, without references to the entry.
func (n *needs) recycle() {
	clear(n.values)
	clear(n.heads)
	clear(n.overwritten)
	clear(n.finder.args[:cap(n.finder.args)])
	prefetchNeeds.Put(n)
}

func (n *needs) reset(defersLookups bool) {
	n.values, n.heads, n.overwritten = n.values[:0], n.heads[:0], n.overwritten[:0]
	n.hasPatterns, n.hasScripts, n.defersLookups = false, false, defersLookups
}

// ofEntry replaces the keys with those of an entry's commands. It fetches the values that feeds record as old ones.
func (n *needs) ofEntry(commands []byte, ks *keyspace.Keyspace, hasReplies, defersLookups bool) {
	n.reset(defersLookups)
	n.setsTTLsAlone, n.hasReplies = ks.SetsTTLsAlone(), hasReplies
	if feeds := ks.Feeds(); feeds != nil {
		defer n.promoteOldValues(feeds)
	}
	defer n.addUndeferrable(ks)
	for d := &n.finder; len(commands) > 0; {
		var db int
		var err error
		if db, d.args, commands, err = NextCommand(commands, d.args[:0]); err != nil || db >= keyspace.Databases {
			return // Apply reports it
		}
		if cmd := command.Lookup(d.args[0]); cmd != nil {
			n.add(cmd, db, d.args)
		}
	}
}

// addUndeferrable adds those overwritten keys to heads whose old records are needed at once.
func (n *needs) addUndeferrable(ks *keyspace.Keyspace) {
	if len(n.overwritten) > 0 {
		ks.RLockDuringEntry()
		defer ks.RUnlock()
		n.heads = ks.KeysNeedingRecords(n.heads, n.overwritten)
	}
}

// promoteOldValues moves the keys whose old values a feed records from heads to values.
func (n *needs) promoteOldValues(feeds *keyspace.FeedSet) {
	n.heads = slices.DeleteFunc(n.heads, func(k keyspace.Key) bool {
		old := feeds.NeedsOldValue(k.DB, k.Key)
		if old {
			n.values = append(n.values, k)
		}
		return old
	})
}

func (n *needs) add(cmd *command.Command, db int, args [][]byte) {
	switch {
	case cmd == command.Exec() && cmd.ArityOK(len(args)):
		_ = command.EachNested(args, func(c command.Nested) error { // Apply reports the error
			if c.Descriptor != nil && c.Descriptor != cmd {
				n.add(c.Descriptor, c.DB, c.Args)
			}
			return nil
		})
	case n.defersLookups && cmd.OnlyStores(args):
		n.overwritten = n.finder.add(n.overwritten, cmd, db, args)
	case cmd.Blind(args), n.setsTTLsAlone && cmd.SetsOnlyTTL(n.hasReplies):
		n.heads = n.finder.add(n.heads, cmd, db, args)
	default:
		n.values = withoutRepeat(n.finder.add(n.values, cmd, db, args))
		n.hasPatterns = n.hasPatterns || cmd.HasKeyPatterns()
		n.hasScripts = n.hasScripts || cmd.Flags&command.RunsScript != 0
	}
}

// withoutRepeat removes the last key if it equals the one before. Consecutive commands often name the same key.
func withoutRepeat(keys []keyspace.Key) []keyspace.Key {
	last := len(keys) - 1
	if last > 0 && keys[last].DB == keys[last-1].DB && bytes.Equal(keys[last].Key, keys[last-1].Key) {
		return slices.Delete(keys, last, last+1)
	}
	return keys
}
