package command

import (
	"bytes"
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// The commands on deadlines of a set's members, which are those on deadlines of a hash's fields in other words.
var setExpireCommands = []Command{
	{
		Name: "SADDEX", Arity: -5, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Update), Do: sAddEx,
		Group: "set", Since: "8.12.0", Summary: "Makes members part of a set with one time to live, unless a condition on them fails.",
		Syntax:     "key [condition{MNX|MXX}] [expiration{" + fieldExpiry + "|KEEPTTL}] " + membersSyntax,
		Complexity: "O(M*log(N))",
	},
	{
		Name: "SEXPIRE", Arity: -6, Flags: Write | Fast, Keys: oneKey(RW | Update), Do: sExpire,
		Group: "set", Since: "8.12.0", Summary: "Sets the time to live of members of a set in seconds.",
		Syntax: "key seconds " + membersOnCondition, Complexity: "O(M*log(N))",
	},
	{
		Name: "SEXPIREAT", Arity: -6, Flags: Write | Fast, Keys: oneKey(RW | Update), Do: sExpireAt,
		Group: "set", Since: "8.12.0", Summary: "Sets the end of members of a set as a Unix time in seconds.",
		Syntax: "key unix-time-seconds " + membersOnCondition, Complexity: "O(M*log(N))",
	},
	{
		Name: "SEXPIRETIME", Arity: -5, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: sExpireTime,
		Group: "set", Since: "8.12.0", Summary: "Returns the end of members of a set as Unix times in seconds.",
		Syntax: "key " + membersSyntax, Complexity: "O(M*log(N))",
	},
	{
		Name: "SPERSIST", Arity: -5, Flags: Write | Fast, Keys: oneKey(RW | Update), Do: sPersist,
		Group: "set", Since: "8.12.0", Summary: "Removes the time to live of members of a set.",
		Syntax: "key " + membersSyntax, Complexity: "O(M*log(N))",
	},
	{
		Name: "SPEXPIRE", Arity: -6, Flags: Write | Fast, Keys: oneKey(RW | Update), Do: sPExpire,
		Group: "set", Since: "8.12.0", Summary: "Sets the time to live of members of a set in milliseconds.",
		Syntax: "key milliseconds " + membersOnCondition, Complexity: "O(M*log(N))",
	},
	{
		Name: "SPEXPIREAT", Arity: -6, Flags: Write | Fast, Keys: oneKey(RW | Update), Do: sPExpireAt,
		Group: "set", Since: "8.12.0", Summary: "Sets the end of members of a set as a Unix time in milliseconds.",
		Syntax: "key unix-time-milliseconds " + membersOnCondition, Complexity: "O(M*log(N))",
	},
	{
		Name: "SPEXPIRETIME", Arity: -5, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: sPExpireTime,
		Group: "set", Since: "8.12.0", Summary: "Returns the end of members of a set as Unix times in milliseconds.",
		Syntax: "key " + membersSyntax, Complexity: "O(M*log(N))",
	},
	{
		Name: "SPTTL", Arity: -5, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: sPTTL,
		Group: "set", Since: "8.12.0", Summary: "Returns the time to live of members of a set in milliseconds.",
		Syntax: "key " + membersSyntax, Complexity: "O(M*log(N))",
		Tips: []string{"nondeterministic_output"},
	},
	{
		Name: "STTL", Arity: -5, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: sTTL,
		Group: "set", Since: "8.12.0", Summary: "Returns the time to live of members of a set in seconds.",
		Syntax: "key " + membersSyntax, Complexity: "O(M*log(N))",
		Tips: []string{"nondeterministic_output"},
	},
}

const (
	membersSyntax      = "MEMBERS members(nummembers:integer member...)"
	membersOnCondition = "[condition{NX|XX|GT|LT}] " + membersSyntax
)

var setMembers = &partCommands{
	word: "MEMBERS", deleted: eventSRem, timed: eventSExpire, persists: eventSPersist, open: openEndingSet,
	others: strings.NewReplacer("FIELDS", "MEMBERS", "Fields", "Members", "fields", "members", "field", "member", "FNX", "MNX", "FXX", "MXX"),
}

// endingSet is a set whose members may be given deadlines.
type endingSet struct {
	*collection.Set
	tx  *keyspace.Tx
	key []byte
}

func openEndingSet(tx *keyspace.Tx, key []byte, w reply.Writer) (endingParts, bool) {
	s, ok := openSet(tx, key, w)
	return &endingSet{s, tx, key}, ok
}

// SetDeadline implements endingParts. A large set that has had no deadlines is put together anew for the first one.
func (s *endingSet) SetDeadline(m []byte, at int64) {
	if at != 0 && !s.MayEnd() {
		all := collect(s.tx, s.All())
		s.Set = refill(s.tx, s.key, func(set *collection.Set) {
			set.FillUntil(all.Len(), func(yield func(value.Field) bool) {
				for member := range all.Values() {
					end := int64(0)
					if bytes.Equal(member, m) {
						end = at
					}
					if !yield(value.Field{Name: member, Deadline: end}) {
						return
					}
				}
			})
		})
		return
	}
	s.Set.SetDeadline(m, at)
}

func sExpire(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	setMembers.expire(tx, args, w, expiryUnit{seconds: true}, "sexpire")
}

func sExpireAt(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	setMembers.expire(tx, args, w, expiryUnit{seconds: true, absolute: true}, "sexpireat")
}

func sPExpire(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	setMembers.expire(tx, args, w, expiryUnit{}, "spexpire")
}

func sPExpireAt(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	setMembers.expire(tx, args, w, expiryUnit{absolute: true}, "spexpireat")
}

func sTTL(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	setMembers.deadlines(tx, args, w, expiryUnit{seconds: true})
}

func sPTTL(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	setMembers.deadlines(tx, args, w, expiryUnit{})
}

func sExpireTime(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	setMembers.deadlines(tx, args, w, expiryUnit{seconds: true, absolute: true})
}

func sPExpireTime(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	setMembers.deadlines(tx, args, w, expiryUnit{absolute: true})
}

func sPersist(tx *keyspace.Tx, args [][]byte, w reply.Writer) { setMembers.persist(tx, args, w) }

func sAddEx(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	o, ok := setMembers.options(tx.Now(), args[2:], 1, w, "saddex")
	if !ok {
		return
	}
	h, ok := openEndingSet(tx, args[1], w)
	if !ok {
		return
	}
	s, _ := h.(*endingSet)
	if (o.fnx || o.fxx) && slices.ContainsFunc(o.fields, func(m []byte) bool { return s.Has(m) != o.fxx }) {
		w.Int(0)
		return
	}
	until, over := o.ends(tx)
	added, removed, changed := false, false, false
	for _, m := range o.fields {
		if over {
			removed = s.Remove(m) || removed
			continue
		}
		added = s.Add(m) || added
		if old, _ := s.Deadline(m); !o.keep && (old != 0 || until != 0) {
			s.SetDeadline(m, until)
			changed = true
		}
	}
	if added {
		tx.Tell(tx.DB(), args[1], eventSAdd)
	}
	setMembers.tell(tx, args[1], s, removed, changed && until != 0, eventSExpire)
	replyFound(added || removed || changed, w)
}
