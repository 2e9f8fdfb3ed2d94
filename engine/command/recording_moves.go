package command

import (
	"bytes"
	"slices"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// This file records commands that Redis 7.0 lacks and that change a small part of a large value, in terms of commands
// that it has.

// recordMovedElements records an LMOVEM between two lists as a pop and a push. pushed holds the elements in push order.
func recordMovedElements(tx *keyspace.Tx, source, destination []byte, from, to listEnd, pushed *scratch.List) {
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
		if left == 0 || len(push) == 2+maxEffectElements {
			r.effect(tx.DB(), push...)
			push = push[:2]
		}
	}
}

// recordMovedMembers records a move between two sorted sets as ZREM and ZADD.
func recordMovedMembers(tx *keyspace.Tx, source, destination []byte, moved scoredList) {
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
		if left == 0 || len(remove) == 2+maxEffectElements {
			r.effect(tx.DB(), remove...)
			r.effect(tx.DB(), add...)
			remove, add = remove[:2], add[:2]
		}
	}
}

// Scripts that replicate XNACK and XCFGSET. On a Redis without these commands, XNACK is approximated with XCLAIM, and
// XCFGSET is ignored.
const (
	xNackScript = "if type(redis.pcall('XNACK',KEYS[1],ARGV[1],'SILENT','IDS',1,ARGV[2],'RETRYCOUNT',ARGV[3],'FORCE'))=='table' then " +
		"redis.pcall('XCLAIM',KEYS[1],ARGV[1],'xnack',0,ARGV[2],'TIME',0,'RETRYCOUNT',ARGV[3],'FORCE','JUSTID') end"
	xCfgSetScript = "redis.pcall('XCFGSET',KEYS[1],unpack(ARGV))"
)

// recordReleased records that XNACK released an entry and set its delivery count.
func recordReleased(tx *keyspace.Tx, key, group []byte, id value.EntryID, count uint64) {
	if r := recordingOf(tx); r != nil {
		r.effect(tx.DB(), []byte("EVAL"), []byte(xNackScript), []byte("1"), key, group, id.AppendText(nil), decimal(int64(count)))
	}
}

// recordXCfgSet records an XCFGSET.
func recordXCfgSet(tx *keyspace.Tx, args [][]byte) {
	if r := recordingOf(tx); r != nil {
		r.effect(tx.DB(), slices.Concat([][]byte{[]byte("EVAL"), []byte(xCfgSetScript), []byte("1")}, args[1:])...)
	}
}
