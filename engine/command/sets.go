package command

import (
	"bytes"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value/collection"
)

// The commands on sets. Those that calculate with several sets or draw at random have files of their own.
var setCommands = []Command{
	{
		Name: "SADD", Arity: -3, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Insert), Do: sAdd, Event: "sadd",
		Group: "set", Since: "1.0.0", Summary: "Makes members part of a set, which is created if need be.",
		Syntax: "key member...", Complexity: "O(M*log(N))",
	},
	{
		Name: "SCARD", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: sCard,
		Group: "set", Since: "1.0.0", Summary: "Returns the number of members of a set.",
		Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "SDIFF", Arity: -2, Flags: ReadOnly, Keys: allKeys(RO | Access), Do: sDiff,
		Group: "set", Since: "1.0.0", Summary: "Returns the members of a set that no other of the sets has.",
		Syntax: "key...", Complexity: "O(N)",
		Tips: []string{"nondeterministic_output_order"},
	},
	{
		Name: "SDIFFSTORE", Arity: -3, Flags: Write | DenyOOM, Grows: GrowsByKeys, Keys: storeKeys(OW | Update), Do: sDiffStore,
		Group: "set", Since: "1.0.0", Summary: "Stores the members of a set that no other of the sets has.",
		Syntax: "destination key...", Complexity: "O(N)",
	},
	{
		Name: "SINTER", Arity: -2, Flags: ReadOnly, Keys: allKeys(RO | Access), Do: sInter,
		Group: "set", Since: "1.0.0", Summary: "Returns the members that all of the sets have.",
		Syntax: "key...", Complexity: "O(N*K)",
		Tips: []string{"nondeterministic_output_order"},
	},
	{
		Name: "SINTERCARD", Arity: -3, Flags: ReadOnly | MovableKeys, Do: sInterCard,
		Keys:  []KeySpec{{Numkeys: 1, Step: 1, Use: RO | Access}},
		Group: "set", Since: "7.0.0", Summary: "Returns how many members all of the sets have, or a limit.",
		Syntax: "numkeys key... [LIMIT limit]", Complexity: "O(N*K)",
	},
	{
		Name: "SINTERSTORE", Arity: -3, Flags: Write | DenyOOM, Grows: GrowsByKeys, Keys: storeKeys(RW | Update), Do: sInterStore,
		Group: "set", Since: "1.0.0", Summary: "Stores the members that all of the sets have.",
		Syntax: "destination key...", Complexity: "O(N*K)",
	},
	{
		Name: "SISMEMBER", Arity: 3, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: sIsMember,
		Group: "set", Since: "1.0.0", Summary: "Tells whether a set has a member.",
		Syntax: "key member", Complexity: "O(log(N))",
	},
	{
		Name: "SMEMBERS", Arity: 2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: sMembers,
		Group: "set", Since: "1.0.0", Summary: "Returns all members of a set.",
		Syntax: "key", Complexity: "O(N)",
		Tips: []string{"nondeterministic_output_order"},
	},
	{
		Name: "SMISMEMBER", Arity: -3, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: sMIsMember,
		Group: "set", Since: "6.2.0", Summary: "Tells of each of several values whether a set has it.",
		Syntax: "key member...", Complexity: "O(M*log(N))",
	},
	{
		Name: "SMOVE", Arity: 4, Flags: Write | Fast, Keys: twoKeys(RW|Access|Delete, RW|Insert), Do: sMove,
		Group: "set", Since: "1.0.0", Summary: "Takes a member out of one set and puts it into another.",
		Syntax: "source destination member", Complexity: "O(log(N))",
	},
	{
		Name: "SPOP", Arity: -2, Flags: Write | Fast, Keys: oneKey(RW | Access | Delete), Do: sPop, Event: "spop",
		Group: "set", Since: "1.0.0", Summary: "Removes members chosen at random from a set and returns them.",
		Syntax: "key [count@3.2.0]", Complexity: "O(M*log(N))",
		Tips: []string{"nondeterministic_output"},
	},
	{
		Name: "SRANDMEMBER", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: sRandMember,
		Group: "set", Since: "1.0.0", Summary: "Returns members of a set chosen at random.",
		Syntax: "key [count@2.6.0]", Complexity: "O(M*log(N))",
		Tips: []string{"nondeterministic_output"},
	},
	{
		Name: "SREM", Arity: -3, Flags: Write | Fast, Keys: oneKey(RW | Delete), Do: sRem, Event: "srem",
		Group: "set", Since: "1.0.0", Summary: "Removes members from a set, and its key with the last one.",
		Syntax: "key member...", Complexity: "O(M*log(N))",
	},
	{
		Name: "SSCAN", Arity: -3, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: sScan,
		Group: "set", Since: "2.8.0", Summary: "Lists members of a set in steps, each from the cursor that the last one returned.",
		Syntax: "key cursor [MATCH pattern] [COUNT count]", Complexity: "O(N)",
		Tips: []string{"nondeterministic_output"},
	},
	{
		Name: "SUNION", Arity: -2, Flags: ReadOnly, Keys: allKeys(RO | Access), Do: sUnion,
		Group: "set", Since: "1.0.0", Summary: "Returns the members that any of the sets has.",
		Syntax: "key...", Complexity: "O(N)",
		Tips: []string{"nondeterministic_output_order"},
	},
	{
		Name: "SUNIONSTORE", Arity: -3, Flags: Write | DenyOOM, Grows: GrowsByKeys, Keys: storeKeys(OW | Update), Do: sUnionStore,
		Group: "set", Since: "1.0.0", Summary: "Stores the members that any of the sets has.",
		Syntax: "destination key...", Complexity: "O(N)",
	},
}

// storeKeys is a destination that is used as use says, and the sources after it.
func storeKeys(use KeyUse) []KeySpec {
	return []KeySpec{
		{First: 1, Last: 1, Step: 1, Use: use},
		{First: 2, Last: -1, Step: 1, Use: RO | Access},
	}
}

func sAdd(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := openSet(tx, args[1], w)
	if !ok {
		return
	}
	var n int64
	r := recordingOf(tx)
	for _, m := range args[2:] {
		if r != nil && s.HasEnded(m) { // elsewhere it would keep its deadline
			r.effect(tx.DB(), sRemName, args[1], m)
		}
		if s.Add(m) {
			n++
		}
	}
	w.Int(n)
}

func sRem(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := openSet(tx, args[1], w)
	if !ok {
		return
	}
	var n int64
	for _, m := range args[2:] {
		if s.Remove(m) {
			n++
		}
	}
	w.Int(n)
}

func sCard(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if s, ok := openSet(tx, args[1], w); ok {
		w.Int(int64(s.Len()))
	}
}

func sIsMember(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if s, ok := openSet(tx, args[1], w); ok {
		replyFound(s.Has(args[2]), w)
	}
}

func sMIsMember(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := openSet(tx, args[1], w)
	if !ok {
		return
	}
	w.Array(len(args) - 2)
	for _, m := range args[2:] {
		replyFound(s.Has(m), w)
	}
}

func sMembers(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := openSet(tx, args[1], w)
	if !ok {
		return
	}
	w.Set(s.Len())
	for m := range s.All() {
		w.Bulk(m)
	}
}

// sMove looks at the destination only where there is a source.
func sMove(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	from, ok := openSet(tx, args[1], w)
	if !ok {
		return
	}
	if from.Len() == 0 {
		w.Int(0)
		return
	}
	to, ok := openSet(tx, args[2], w)
	if !ok {
		return
	}
	if bytes.Equal(args[1], args[2]) {
		replyFound(from.Has(args[3]), w)
		return
	}
	until := int64(0)
	if from.FirstDeadline() != 0 {
		until, _ = from.Deadline(args[3])
	}
	moved := from.Remove(args[3])
	if moved {
		tx.TellChange(args[1], eventSRem)
		to.Add(args[3])
		tx.TellChange(args[2], eventSAdd)
		moveDeadline(tx, args[2], to, args[3], until)
	}
	replyFound(moved, w)
}

// moveDeadline gives a member that has come to a set the deadline that it had where it was, or takes away that of its namesake.
func moveDeadline(tx *keyspace.Tx, key []byte, to *collection.Set, m []byte, until int64) {
	if until == 0 && to.FirstDeadline() == 0 {
		return
	}
	if old, _ := to.Deadline(m); old == until {
		return
	}
	s := &endingSet{to, tx, key}
	s.SetDeadline(m, until)
	if until != 0 {
		tx.Tell(tx.DB(), key, eventSExpire)
	} else {
		tx.Tell(tx.DB(), key, eventSPersist)
	}
}

func sScan(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	cursor, ok := cursorArg(args[2])
	if !ok {
		w.Error(invalidCursor)
		return
	}
	s, ok := openSet(tx, args[1], w)
	if !ok {
		return
	}
	found := reply.NewList(w)
	defer found.Close()
	if s.Len() == 0 { // Redis does not look at the options then
		replyScan(&found, 0, w)
		return
	}
	o, ok := parseScanOptions(tx, w, args[3:], ofMembers)
	if !ok {
		return
	}
	match := newMatching(tx, o.pattern)
	next := match.walk(cursor, o.count, func(cursor uint64, count int) uint64 {
		return s.Scan(cursor, count, func(m []byte) {
			if match.has(m) {
				found.Add(m)
			}
		})
	})
	if !match.fails(w) {
		replyScan(&found, next, w)
	}
}
