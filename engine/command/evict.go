package command

import (
	"bytes"
	"fmt"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// evictCommands has the internal command
//
//	LARDER.EVICT ALLKEYS|VOLATILE[:version] key [key ...]
//
// It removes keys that the leader has chosen according to maxmemory-policy, so Apply does not depend on the policy. It
// skips keys in slots that the shard does not own, keys protected by BLESS, locks, the streams of feeds and, with
// VOLATILE, keys that no longer have a TTL.
//
// With a version (keyspace.DatabaseSettings.Version), it does nothing if the settings have changed since the choice.
var evictCommands = []Command{
	{
		Name: internalPrefix + "EVICT", Arity: -3, Flags: Write, Keys: []KeySpec{{First: 2, Last: -1, Step: 1, Use: RM | Delete}}, Do: evict, blind: always,
		Group: "generic", Since: "7.0.0", Summary: "Evicts keys to free space.",
	},
}

// EvictArgs returns the start of a LARDER.EVICT command, to which the caller appends the keys. timed selects VOLATILE.
func EvictArgs(timed bool) [][]byte {
	which := "ALLKEYS"
	if timed {
		which = "VOLATILE"
	}
	return [][]byte{[]byte(internalPrefix + "EVICT"), []byte(which)}
}

// FencedEvictArgs is EvictArgs for keys that were chosen under the given settings. It needs feature level 6.
func FencedEvictArgs(timed bool, s keyspace.DatabaseSettings) [][]byte {
	args := EvictArgs(timed)
	args[1] = fmt.Appendf(args[1], ":%d", s.Version())
	return args
}

// evictionIsOutdated reports whether the keys of a LARDER.EVICT were chosen under earlier settings.
func evictionIsOutdated(tx *keyspace.Tx, args [][]byte) bool {
	_, version, fenced := bytes.Cut(args[1], []byte(":"))
	return fenced && string(version) != strconv.FormatUint(tx.DatabaseSettings().Version(), 10)
}

// EvictsTimed reports whether a LARDER.EVICT removes only keys with a TTL.
func EvictsTimed(args [][]byte) bool {
	which, _, _ := bytes.Cut(args[1], []byte(":"))
	return isWord(which, "VOLATILE")
}

// evict implements LARDER.EVICT and replies with the number of keys evicted. Expired keys are also removed, but not
// counted.
func evict(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if evictionIsOutdated(tx, args) {
		w.Int(0)
		return
	}
	timed, n := EvictsTimed(args), int64(0)
	for _, key := range args[2:] {
		tx.RecordChanges()
		if !tx.Owns(key) || tx.Feeds().IsStream(tx.DB(), key) {
			continue
		}
		e, found := tx.PeekHead(tx.DB(), key)
		if !found || timed && e.Expire == 0 {
			if !found {
				tx.EvictNote(tx.DB(), key)
			}
			continue
		}
		if tx.IsKept(tx.DB(), key) || tx.Level() >= levelProtectedLocks && tx.IsLock(tx.DB(), key) {
			continue
		}
		tx.Evict(tx.DB(), key, e.Expire)
		tx.Tell(tx.DB(), key, eventEvicted)
		n++
	}
	w.Int(n)
}
