package command

import (
	"bytes"
	"slices"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// Commands that Redis 7.0 lacks, and that may change a small part of a large value, are told as others that it has.

// movesWithin says whether a command moves elements from a list to the same list. That is told by value.
func movesWithin(name string, args [][]byte) bool {
	return (name == "LMOVEM" || name == "BLMOVEM") && bytes.Equal(args[1], args[2])
}

// tellMovedElements records that LMOVEM has pushed elements, in this order, to another list.
func tellMovedElements(tx *keyspace.Tx, source, destination []byte, from, to listEnd, pushed *scratch.List) {
	r := recordingOf(tx)
	if r == nil || pushed.Len() == 0 || bytes.Equal(source, destination) {
		return
	}
	pop, push := []byte("LPOP"), [][]byte{[]byte("RPUSH"), destination}
	if from == rightEnd {
		pop = []byte("RPOP")
	}
	if to == leftEnd {
		push[0] = []byte("LPUSH")
	}
	r.effect(tx.DB(), pop, source, decimal(pushed.Len()))
	left := pushed.Len()
	for v := range pushed.Values() {
		push = append(push, bytes.Clone(v))
		left--
		if left == 0 || len(push) == 2+membersAtOnce {
			r.effect(tx.DB(), push...)
			push = push[:2]
		}
	}
}

// tellMovedMembers tells what ZMOVE and its kin have moved from one sorted set to another.
func tellMovedMembers(tx *keyspace.Tx, source, destination []byte, moved scoredList) {
	r := recordingOf(tx)
	if r == nil {
		return
	}
	remove, add := [][]byte{[]byte("ZREM"), source}, [][]byte{[]byte("ZADD"), destination}
	left := moved.Len()
	for m, score := range moved.all() {
		m = bytes.Clone(m)
		remove, add = append(remove, m), append(add, reply.AppendDouble(nil, score), m)
		left--
		if left == 0 || len(remove) == 2+membersAtOnce {
			r.effect(tx.DB(), remove...)
			r.effect(tx.DB(), add...)
			remove, add = remove[:2], add[:2]
		}
	}
}

// Scripts that do on Redis 8 what Larder does, and on Redis 7 what comes next to it.
const (
	releaseEntry = "if type(redis.pcall('XNACK',KEYS[1],ARGV[1],'SILENT','IDS',1,ARGV[2],'RETRYCOUNT',ARGV[3],'FORCE'))=='table' then " +
		"redis.pcall('XCLAIM',KEYS[1],ARGV[1],'xnack',0,ARGV[2],'TIME',0,'RETRYCOUNT',ARGV[3],'FORCE','JUSTID') end"
	setMessageRules = "redis.pcall('XCFGSET',KEYS[1],unpack(ARGV))"
)

// tellReleased tells that XNACK has released an entry.
func tellReleased(tx *keyspace.Tx, key, group []byte, id value.EntryID, count uint64) {
	if r := recordingOf(tx); r != nil {
		r.effect(tx.DB(), []byte("EVAL"), []byte(releaseEntry), []byte("1"), key, group, id.AppendText(nil), decimal(int64(count)))
	}
}

// tellMessageRules tells an XCFGSET.
func tellMessageRules(tx *keyspace.Tx, args [][]byte) {
	if r := recordingOf(tx); r != nil {
		r.effect(tx.DB(), slices.Concat([][]byte{[]byte("EVAL"), []byte(setMessageRules), []byte("1")}, args[1:])...)
	}
}
