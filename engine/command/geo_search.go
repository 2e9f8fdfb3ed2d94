package command

import (
	"encoding/binary"
	"iter"
	"math"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/engine/value/geo"
)

const (
	geoUnit    = "unit{M|KM|FT|MI}"
	geoOptions = "[WITHCOORD] [WITHDIST] [WITHHASH] [count(COUNT count [ANY@6.2.0])] [order{ASC|DESC}]"
	geoShape   = "from{FROMMEMBER member|FROMLONLAT longitude_latitude(longitude:double latitude:double)} " +
		"by{circle(BYRADIUS radius:double " + geoUnit + ")|box(BYBOX width:double height:double " + geoUnit + ")} " +
		"[order{ASC|DESC}] [count(COUNT count [ANY])]"
	geoWork = "O(N+log(M))"
)

var geoSearchCommands = []Command{
	{
		Name: "GEORADIUS", Arity: -6, Flags: Write | DenyOOM | MovableKeys, Grows: GrowsByKeys, Keys: geoRadiusKeys(6), Do: geoRadius, Gets: true,
		Group: "geo", Since: "3.2.0", Summary: "Finds the members within a distance of a place; the old form of GEOSEARCH.",
		Syntax:     "key longitude:double latitude:double radius:double " + geoUnit + " " + geoOptions + " [STORE key] [STOREDIST key]",
		Complexity: geoWork,
	},
	{
		Name: "GEORADIUSBYMEMBER", Arity: -5, Flags: Write | DenyOOM | MovableKeys, Grows: GrowsByKeys, Keys: geoRadiusKeys(5), Do: geoRadiusByMember, Gets: true,
		Group: "geo", Since: "3.2.0", Summary: "Finds the members within a distance of another one; the old form of GEOSEARCH.",
		Syntax:     "key member radius:double " + geoUnit + " " + geoMemberOptions + " [STORE key] [STOREDIST key]",
		Complexity: geoWork,
	},
	{
		Name: "GEORADIUSBYMEMBER_RO", Arity: -5, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: geoRadiusByMemberRO,
		Group: "geo", Since: "3.2.10", Summary: "Finds the members within a distance of another one, and stores nothing.",
		Syntax: "key member radius:double " + geoUnit + " " + geoMemberOptions, Complexity: geoWork,
	},
	{
		Name: "GEORADIUS_RO", Arity: -6, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: geoRadiusRO,
		Group: "geo", Since: "3.2.10", Summary: "Finds the members within a distance of a place, and stores nothing.",
		Syntax: "key longitude:double latitude:double radius:double " + geoUnit + " " + geoOptions, Complexity: geoWork,
	},
	{
		Name: "GEOSEARCH", Arity: -7, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: geoSearch,
		Group: "geo", Since: "6.2.0", Summary: "Finds the members within a circle or a box.",
		Syntax: "key " + geoShape + " [WITHCOORD] [WITHDIST] [WITHHASH]", Complexity: geoWork,
	},
	{
		Name: "GEOSEARCHSTORE", Arity: -8, Flags: Write | DenyOOM, Grows: GrowsByKeys, Keys: twoKeys(OW|Update, RO|Access), Do: geoSearchStore,
		Group: "geo", Since: "6.2.0", Summary: "Stores the members within a circle or a box as a sorted set of their own.",
		Syntax: "destination source " + geoShape + " [STOREDIST]", Complexity: geoWork,
	},
}

const geoMemberOptions = "[WITHCOORD] [WITHDIST] [WITHHASH] [count(COUNT count [ANY])] [order{ASC|DESC}]"

// geoRadiusKeys are the key that is searched, and what follows STORE or STOREDIST, of which the last ones count.
func geoRadiusKeys(options int) []KeySpec {
	over := []Operands{{"STORE", 1}, {"STOREDIST", 1}, {"COUNT", 1}}
	return append(oneKey(RO|Access),
		KeySpec{Keyword: "STORE", From: options, Step: 1, Use: OW | Update, Over: over, Shown: true},
		KeySpec{Keyword: "STOREDIST", From: options, Step: 1, Use: OW | Update, Over: over, Shown: true})
}

// geoForm says what a command's name settles.
type geoForm struct {
	source   int  // the position of the key that is searched
	options  int  // that of the first option
	byMember bool // GEORADIUSBYMEMBER
	mayStore bool // STORE and STOREDIST name a key
	search   bool // GEOSEARCH: the options say where
	store    bool // GEOSEARCHSTORE: the first key is the destination
}

func geoRadius(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	searchPlaces(tx, args, geoForm{source: 1, options: 6, mayStore: true}, w)
}

func geoRadiusRO(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	searchPlaces(tx, args, geoForm{source: 1, options: 6}, w)
}

func geoRadiusByMember(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	searchPlaces(tx, args, geoForm{source: 1, options: 5, byMember: true, mayStore: true}, w)
}

func geoRadiusByMemberRO(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	searchPlaces(tx, args, geoForm{source: 1, options: 5, byMember: true}, w)
}

func geoSearch(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	searchPlaces(tx, args, geoForm{source: 1, options: 2, search: true}, w)
}

func geoSearchStore(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	searchPlaces(tx, args, geoForm{source: 2, options: 3, search: true, store: true}, w)
}

// geoQuery is what a search asks for.
type geoQuery struct {
	geoForm
	shape                              geo.Shape
	unit                               float64 // metres
	withDist, withHash, withCoord      bool
	order                              int // 1: the nearest first, -1: the farthest, 0: as they are found
	any                                bool
	count                              int64 // 0: all
	destination                        []byte
	storeDist                          bool
	fromMember, fromPoint, circle, box bool
}

// found is a member that lies within.
type foundPlace struct {
	member   []byte
	score    float64
	distance float64 // metres
}

func searchPlaces(tx *keyspace.Tx, args [][]byte, f geoForm, w reply.Writer) {
	if !holds(tx, args[f.source], value.ZSet, w) {
		return
	}
	z := tx.ZSet(tx.DB(), args[f.source])
	q := geoQuery{geoForm: f}
	if !q.parse(z, args, w) {
		return
	}
	if z.Len() == 0 {
		q.answerNothing(tx, w)
		return
	}
	list := q.find(tx, z)
	tx.StriveFor(2 * q.resultLen(list))
	if q.destination != nil {
		q.storeFound(tx, list, w)
		return
	}
	q.reply(list, w)
}

func (q *geoQuery) answerNothing(tx *keyspace.Tx, w reply.Writer) {
	if q.destination == nil {
		w.Array(0)
		return
	}
	q.storeFound(tx, tx.Scratch().List(), w)
}

// find searches the cells around the shape, and returns the members within it in the order asked for. A record is the score (8 bytes),
// the distance (8) and the member.
func (q *geoQuery) find(tx *keyspace.Tx, z *collection.ZSet) *scratch.List {
	list := tx.Scratch().List()
	if q.order != 0 {
		list = tx.Scratch().Sorted(scratch.Stable)
	}
	enough := func() bool { return q.any && int64(list.Len()) >= q.count }
	var head [16]byte
	for _, r := range q.shape.Ranges() {
		if enough() {
			break
		}
		from := z.Below(r.From, false)
		for m, score := range z.From(from) {
			if score >= r.To {
				break
			}
			distance, within := q.shape.Distance(geo.At(score))
			if !within {
				continue
			}
			key := sortKeyOf(distance)
			if q.order < 0 {
				key = ^key
			}
			binary.LittleEndian.PutUint64(head[:], math.Float64bits(score))
			binary.LittleEndian.PutUint64(head[8:], math.Float64bits(distance))
			list.Add(key, head[:], m)
			if enough() {
				break
			}
		}
	}
	return list
}

// resultLen returns how many of the members that were found COUNT leaves.
func (q *geoQuery) resultLen(list *scratch.List) int {
	if q.count > 0 {
		return int(min(q.count, int64(list.Len())))
	}
	return list.Len()
}

// result yields those members.
func (q *geoQuery) result(list *scratch.List) iter.Seq[foundPlace] {
	return func(yield func(foundPlace) bool) {
		left := q.resultLen(list)
		for b := range list.Values() {
			score, distance := binary.LittleEndian.Uint64(b), binary.LittleEndian.Uint64(b[8:])
			left--
			if !yield(foundPlace{b[16:], math.Float64frombits(score), math.Float64frombits(distance)}) || left == 0 {
				return
			}
		}
	}
}

func (q *geoQuery) reply(list *scratch.List, w reply.Writer) {
	parts := 1
	for _, with := range []bool{q.withDist, q.withHash, q.withCoord} {
		if with {
			parts++
		}
	}
	w.Array(q.resultLen(list))
	for x := range q.result(list) {
		if parts > 1 {
			w.Array(parts)
		}
		w.Bulk(x.member)
		if q.withDist {
			replyDistance(w, x.distance/q.unit)
		}
		if q.withHash {
			w.Int(int64(x.score))
		}
		if q.withCoord {
			replyPoint(w, geo.At(x.score))
		}
	}
}

func (q *geoQuery) storeFound(tx *keyspace.Tx, list *scratch.List, w reply.Writer) {
	members := newListByScore(tx)
	for x := range q.result(list) {
		if q.storeDist {
			x.score = x.distance / q.unit
		}
		members.add(x.member, x.score)
	}
	list.Close()
	event := eventGeoRadius
	if q.search {
		event = eventGeoSearch
	}
	storeZSet(tx, q.destination, members, event)
	w.Int(int64(members.Len()))
}
