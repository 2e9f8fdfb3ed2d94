package command

import (
	"bytes"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value/collection"
)

// setCommands are the basic commands on sets. The handlers for set operations and random members are in
// sets_algebra.go, sets_count.go and sets_random.go.
var setCommands = []Command{
	{
		Name: "SADD", Arity: -3, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Insert), Do: sAdd, Event: "sadd",
		Traits: DeferrableIfSmall, record: verbatim, elements: elementsFrom(2, 1),
		Group: "set", Since: "1.0.0", Summary: "Adds members to a set, creating the set if needed.",
		Syntax: "key member...", Complexity: "O(M*log(N))",
	},
	{
		Name: "SCARD", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: sCard,
		Group: "set", Since: "1.0.0", Summary: "Counts the members of a set.",
		Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "SDIFF", Arity: -2, Flags: ReadOnly, Keys: allKeys(RO | Access), Do: sDiff,
		Group: "set", Since: "1.0.0", Summary: "Returns the members of the first set that are in none of the others.",
		Syntax: "key...", Complexity: "O(N)",
		Tips: []string{"nondeterministic_output_order"},
	},
	{
		Name: "SDIFFSTORE", Arity: -3, Flags: Write | DenyOOM, Grows: GrowsByKeys, Keys: storeKeys(OW | Update), Do: sDiffStore,
		Group: "set", Since: "1.0.0", Summary: "Stores the members of the first set that are in none of the others.",
		Syntax: "destination key...", Complexity: "O(N)",
	},
	{
		Name: "SINTER", Arity: -2, Flags: ReadOnly, Keys: allKeys(RO | Access), Do: sInter,
		Group: "set", Since: "1.0.0", Summary: "Returns the intersection of sets.",
		Syntax: "key...", Complexity: "O(N*K)",
		Tips: []string{"nondeterministic_output_order"},
	},
	{
		Name: "SINTERCARD", Arity: -3, Flags: ReadOnly | MovableKeys, Do: sInterCard,
		Keys:  []KeySpec{{Numkeys: 1, Step: 1, Use: RO | Access}},
		Group: "set", Since: "7.0.0", Summary: "Counts the members in the intersection of sets, up to an optional limit.",
		Syntax: "numkeys key... [LIMIT limit]", Complexity: "O(N*K)",
	},
	{
		Name: "SINTERSTORE", Arity: -3, Flags: Write | DenyOOM, Grows: GrowsByKeys, Keys: storeKeys(RW | Update), Do: sInterStore,
		Group: "set", Since: "1.0.0", Summary: "Stores the intersection of sets.",
		Syntax: "destination key...", Complexity: "O(N*K)",
	},
	{
		Name: "SISMEMBER", Arity: 3, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: sIsMember,
		Group: "set", Since: "1.0.0", Summary: "Checks whether a set contains a member.",
		Syntax: "key member", Complexity: "O(log(N))",
	},
	{
		Name: "SMEMBERS", Arity: 2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: sMembers, Traits: copiesElements,
		Group: "set", Since: "1.0.0", Summary: "Lists every member of a set.",
		Syntax: "key", Complexity: "O(N)",
		Tips: []string{"nondeterministic_output_order"},
	},
	{
		Name: "SMISMEMBER", Arity: -3, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: sMIsMember,
		Group: "set", Since: "6.2.0", Summary: "Checks whether a set contains each of multiple members.",
		Syntax: "key member...", Complexity: "O(M*log(N))",
	},
	{
		Name: "SMOVE", Arity: 4, Flags: Write | Fast, Keys: twoKeys(RW|Access|Delete, RW|Insert), Do: sMove,
		record: verbatimThenUnlink, elements: elementsFrom(3, 1), probe: probeSMove,
		Group: "set", Since: "1.0.0", Summary: "Moves a member from a source set to a destination set.",
		Syntax: "source destination member", Complexity: "O(log(N))",
	},
	{
		Name: "SPOP", Arity: -2, Flags: Write | Fast, Keys: oneKey(RW | Access | Delete), Do: sPop, Event: "spop", record: byPoppedMembers,
		Group: "set", Since: "1.0.0", Summary: "Removes and returns random members of a set.",
		Syntax: "key [count@3.2.0]", Complexity: "O(M*log(N))",
		Tips: []string{"nondeterministic_output"},
	},
	{
		Name: "SRANDMEMBER", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: sRandMember,
		Group: "set", Since: "1.0.0", Summary: "Returns random members of a set.",
		Syntax: "key [count@2.6.0]", Complexity: "O(M*log(N))",
		Tips: []string{"nondeterministic_output"},
	},
	{
		Name: "SREM", Arity: -3, Flags: Write | Fast, Keys: oneKey(RW | Delete), Do: sRem, Event: "srem",
		Traits: DeferrableIfSmall | FreesSpace, record: verbatimOrUnlink, elements: elementsFrom(2, 1),
		Group: "set", Since: "1.0.0", Summary: "Removes members from a set. Deletes the key when the set becomes empty.",
		Syntax: "key member...", Complexity: "O(M*log(N))",
	},
	{
		Name: "SSCAN", Arity: -3, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: sScan,
		Group: "set", Since: "2.8.0", Summary: "Iterates over the members of a set with a cursor.",
		Syntax: "key cursor [MATCH pattern] [COUNT count]", Complexity: "O(N)",
		Tips: []string{"nondeterministic_output"},
	},
	{
		Name: "SUNION", Arity: -2, Flags: ReadOnly, Keys: allKeys(RO | Access), Do: sUnion,
		Group: "set", Since: "1.0.0", Summary: "Returns the union of sets.",
		Syntax: "key...", Complexity: "O(N)",
		Tips: []string{"nondeterministic_output_order"},
	},
	{
		Name: "SUNIONSTORE", Arity: -3, Flags: Write | DenyOOM, Grows: GrowsByKeys, Keys: storeKeys(OW | Update), Do: sUnionStore,
		Group: "set", Since: "1.0.0", Summary: "Stores the union of sets.",
		Syntax: "destination key...", Complexity: "O(N)",
	},
}

// storeKeys returns the specifications of a destination key with the given use, followed by source keys.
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
		if r != nil && s.HasEnded(m) { // a Redis replica would otherwise keep the expired member's TTL
			r.effect(tx.DB(), sRemName, args[1], m)
		}
		if s.Add(m) {
			n++
		}
	}
	tx.CountChanges(int(n))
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
	tx.CountChanges(int(n))
	w.Int(n)
}

func sCard(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if s, ok := openSet(tx, args[1], w); ok {
		w.Int(int64(s.Len()))
	}
}

func sIsMember(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if s, ok := openSet(tx, args[1], w); ok {
		replyOneOrZero(s.Has(args[2]), w)
	}
}

func sMIsMember(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := openSet(tx, args[1], w)
	if !ok {
		return
	}
	w.Array(len(args) - 2)
	for _, m := range args[2:] {
		replyOneOrZero(s.Has(m), w)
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

// sMove implements SMOVE. It checks the type of the destination only if the source exists.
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
		replyOneOrZero(from.Has(args[3]), w)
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
	replyOneOrZero(moved, w)
}

// moveDeadline sets the deadline of m in the destination set to until, the one it had in the source. A value of 0
// removes any deadline that m already had in the destination.
func moveDeadline(tx *keyspace.Tx, key []byte, to *collection.Set, m []byte, until int64) {
	if until == 0 && to.FirstDeadline() == 0 {
		return
	}
	if old, _ := to.Deadline(m); old == until {
		return
	}
	s := &expiringSet{to, tx, key}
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
		w.Error(errInvalidCursor)
		return
	}
	s, ok := openSet(tx, args[1], w)
	if !ok {
		return
	}
	found := reply.NewList(w)
	defer found.Close()
	if s.Len() == 0 { // Redis does not validate the options for a missing key
		replyScan(tx, &found, 0, w)
		return
	}
	o, ok := parseScanOptions(tx, w, args[3:], scanSet)
	if !ok {
		return
	}
	match := newGlobMatcher(tx, o.pattern)
	next := match.scan(cursor, o.count, func(cursor uint64, count int) uint64 {
		return s.Scan(cursor, count, func(m []byte) {
			if match.matches(m) {
				found.Add(m)
			}
		})
	})
	if !match.replyIfFailed(w) {
		replyScan(tx, &found, next, w)
	}
}
