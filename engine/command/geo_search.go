package command

import (
	"encoding/binary"
	"iter"
	"math"
	"slices"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/engine/value/geo"
)

// Syntax and complexity strings that the search commands share.
const (
	geoUnit    = "unit{M|KM|FT|MI}"
	geoOptions = "[WITHCOORD] [WITHDIST] [WITHHASH] [count(COUNT count [ANY@6.2.0])] [order{ASC|DESC}]"
	geoShape   = "shape{area(from{FROMMEMBER member|FROMLONLAT longitude_latitude(longitude:double latitude:double)} " +
		"by{circle(BYRADIUS radius:double " + geoUnit + ")|box(BYBOX width:double height:double " + geoUnit + ")})|" +
		"polygon(BYPOLYGON num-vertices:integer vertex(longitude:double latitude:double)...)} " +
		"[order{ASC|DESC}] [count(COUNT count [ANY])]"
	geoComplexity = "O(N+log(M))"
)

var geoSearchCommands = []Command{
	{
		Name: "GEORADIUS", Arity: -6, Flags: Write | DenyOOM | MovableKeys, Grows: GrowsByKeys, Keys: geoRadiusKeys(6), Do: geoRadius, Gets: true,
		Group: "geo", Since: "3.2.0", Summary: "Returns or stores the members within a radius of a point. Superseded by GEOSEARCH.",
		Syntax:     "key longitude:double latitude:double radius:double " + geoUnit + " " + geoOptions + " [STORE key] [STOREDIST key]",
		Complexity: geoComplexity,
	},
	{
		Name: "GEORADIUSBYMEMBER", Arity: -5, Flags: Write | DenyOOM | MovableKeys, Grows: GrowsByKeys, Keys: geoRadiusKeys(5), Do: geoRadiusByMember, Gets: true,
		Group: "geo", Since: "3.2.0", Summary: "Returns or stores the members within a radius of another member. Superseded by GEOSEARCH.",
		Syntax:     "key member radius:double " + geoUnit + " " + geoMemberOptions + " [STORE key] [STOREDIST key]",
		Complexity: geoComplexity,
	},
	{
		Name: "GEORADIUSBYMEMBER_RO", Arity: -5, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: geoRadiusByMemberRO,
		Group: "geo", Since: "3.2.10", Summary: "Returns the members within a radius of another member. Read-only variant of GEORADIUSBYMEMBER.",
		Syntax: "key member radius:double " + geoUnit + " " + geoMemberOptions, Complexity: geoComplexity,
	},
	{
		Name: "GEORADIUS_RO", Arity: -6, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: geoRadiusRO,
		Group: "geo", Since: "3.2.10", Summary: "Returns the members within a radius of a point. Read-only variant of GEORADIUS.",
		Syntax: "key longitude:double latitude:double radius:double " + geoUnit + " " + geoOptions, Complexity: geoComplexity,
	},
	{
		Name: "GEOSEARCH", Arity: -7, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: geoSearch,
		Group: "geo", Since: "6.2.0", Summary: "Returns the members of a geospatial index that lie within a circle, box or polygon.",
		Syntax: "key " + geoShape + " [WITHCOORD] [WITHDIST] [WITHHASH]", Complexity: geoComplexity,
	},
	{
		Name: "GEOSEARCHSTORE", Arity: -8, Flags: Write | DenyOOM, Grows: GrowsByKeys, Keys: twoKeys(OW|Update, RO|Access), Do: geoSearchStore,
		Group: "geo", Since: "6.2.0", Summary: "Stores the members of a geospatial index that lie within a circle, box or polygon.",
		Syntax: "destination source " + geoShape + " [STOREDIST]", Complexity: geoComplexity,
	},
}

const geoMemberOptions = "[WITHCOORD] [WITHDIST] [WITHHASH] [count(COUNT count [ANY])] [order{ASC|DESC}]"

// geoRadiusKeys returns the key specifications of GEORADIUS and GEORADIUSBYMEMBER: the source, and the key after the
// last STORE or STOREDIST. options is the position of the first option.
func geoRadiusKeys(options int) []KeySpec {
	over := []Operands{{"STORE", 1}, {"STOREDIST", 1}, {"COUNT", 1}}
	return append(oneKey(RO|Access),
		KeySpec{Keyword: "STORE", From: options, Step: 1, Use: OW | Update, Over: over, Shown: true},
		KeySpec{Keyword: "STOREDIST", From: options, Step: 1, Use: OW | Update, Over: over, Shown: true})
}

// geoVariant describes the syntax of one search command.
type geoVariant struct {
	sourcePos  int  // position of the source key
	optionsPos int  // position of the first option
	byMember   bool // GEORADIUSBYMEMBER
	mayStore   bool // accepts STORE key and STOREDIST key
	search     bool // GEOSEARCH and GEOSEARCHSTORE: options give the centre and shape
	store      bool // GEOSEARCHSTORE: the first key is the destination
}

func geoRadius(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	runGeoSearch(tx, args, geoVariant{sourcePos: 1, optionsPos: 6, mayStore: true}, w)
}

func geoRadiusRO(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	runGeoSearch(tx, args, geoVariant{sourcePos: 1, optionsPos: 6}, w)
}

func geoRadiusByMember(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	runGeoSearch(tx, args, geoVariant{sourcePos: 1, optionsPos: 5, byMember: true, mayStore: true}, w)
}

func geoRadiusByMemberRO(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	runGeoSearch(tx, args, geoVariant{sourcePos: 1, optionsPos: 5, byMember: true}, w)
}

func geoSearch(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	runGeoSearch(tx, args, geoVariant{sourcePos: 1, optionsPos: 2, search: true}, w)
}

func geoSearchStore(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	runGeoSearch(tx, args, geoVariant{sourcePos: 2, optionsPos: 3, search: true, store: true}, w)
}

// geoQuery is a parsed search command.
type geoQuery struct {
	geoVariant
	shape                              geo.Shape
	unit                               float64 // length of the client's unit, in metres
	withDist, withHash, withCoord      bool
	order                              int   // 1: nearest first; -1: farthest first; 0: unsorted
	any                                bool  // ANY: stop after count matches
	count                              int64 // 0 means no limit
	destination                        []byte
	storeDist                          bool
	fromMember, fromPoint, circle, box bool
	acceptsPolygons                    bool
	vertices                           int // of the polygon; 0 for other shapes
}

// geoMatch is a member that lies within the search area.
type geoMatch struct {
	member   []byte
	score    float64
	distance float64 // from the centre, in metres
}

// runGeoSearch implements all variants of GEORADIUS and GEOSEARCH.
func runGeoSearch(tx *keyspace.Tx, args [][]byte, f geoVariant, w reply.Writer) {
	if !checkType(tx, args[f.sourcePos], value.ZSet, w) {
		return
	}
	z := tx.ZSet(tx.DB(), args[f.sourcePos])
	q := geoQuery{geoVariant: f, acceptsPolygons: tx.Level() >= levelGeoPolygons}
	if !q.parse(z, args, w) {
		return
	}
	if z.Len() == 0 {
		q.replyEmpty(tx, w)
		return
	}
	list := q.find(tx, z)
	tx.StriveFor(2 * q.resultLen(list))
	if q.destination != nil {
		q.storeMatches(tx, list, w)
		return
	}
	q.reply(tx, list, w)
}

// replyEmpty handles an empty source: it replies with an empty array, or deletes the destination and replies 0.
func (q *geoQuery) replyEmpty(tx *keyspace.Tx, w reply.Writer) {
	if q.destination == nil {
		w.Array(0)
		return
	}
	q.storeMatches(tx, tx.Scratch().List(), w)
}

// find scans the geohash cells that cover the shape, and returns the members inside it in the requested order. It
// may omit those beyond COUNT. Each record is the score (8 bytes), the distance (8 bytes) and the member.
func (q *geoQuery) find(tx *keyspace.Tx, z *collection.ZSet) *scratch.List {
	list := tx.Scratch().List()
	if q.order != 0 {
		list = tx.Scratch().Sorted(scratch.Stable)
	}
	enough := func() bool { return q.any && int64(list.Len()) >= q.count }
	filter, best := q.shape.Filter(), q.newShortlist()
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
			if q.vertices > 0 {
				tx.StriveFor(q.vertices / verticesPerElement)
				if tx.Exhausted() {
					return list
				}
			}
			distance, within := filter.Distance(geo.At(score))
			if !within {
				continue
			}
			if !best.admit(float64(q.order) * distance) {
				continue
			}
			if last, isFull := best.last(); isFull && q.order > 0 {
				filter.Narrow(last)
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

// verticesPerElement is the number of a polygon's edges that are tested in the time of one distance.
const verticesPerElement = 64

// maxShortlist is the largest COUNT for which a sorted search keeps a shortlist. An insertion takes time in proportion to it.
const maxShortlist = 256

// shortlist holds the lowest values of a series in ascending order, up to its capacity. A nil shortlist admits all values.
type shortlist []float64

// newShortlist returns a shortlist with room for the matches that the query returns, or nil.
func (q *geoQuery) newShortlist() shortlist {
	if q.order == 0 || q.any || q.count == 0 || q.count > maxShortlist {
		return nil
	}
	return make(shortlist, 0, q.count)
}

// last returns the highest value of a full shortlist.
func (s shortlist) last() (x float64, isFull bool) {
	if s == nil || len(s) < cap(s) {
		return 0, false
	}
	return s[len(s)-1], true
}

// admit adds x and returns true, unless the shortlist is full of values that are not higher.
func (s *shortlist) admit(x float64) bool {
	if *s == nil {
		return true
	}
	if last, isFull := s.last(); isFull {
		if x >= last {
			return false
		}
		*s = (*s)[:len(*s)-1]
	}
	at, _ := slices.BinarySearch(*s, x)
	*s = slices.Insert(*s, at, x)
	return true
}

// resultLen returns the number of matches in list, limited by COUNT.
func (q *geoQuery) resultLen(list *scratch.List) int {
	if q.count > 0 {
		return int(min(q.count, int64(list.Len())))
	}
	return list.Len()
}

// result iterates over the first resultLen matches in list.
func (q *geoQuery) result(list *scratch.List) iter.Seq[geoMatch] {
	return func(yield func(geoMatch) bool) {
		left := q.resultLen(list)
		for b := range list.Values() {
			score, distance := binary.LittleEndian.Uint64(b), binary.LittleEndian.Uint64(b[8:])
			left--
			if !yield(geoMatch{b[16:], math.Float64frombits(score), math.Float64frombits(distance)}) || left == 0 {
				return
			}
		}
	}
}

// reply writes the matches, with the distance, hash and coordinates if requested.
func (q *geoQuery) reply(tx *keyspace.Tx, list *scratch.List, w reply.Writer) {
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
			w.Int(tx.Arithmetic().Int64(x.score))
		}
		if q.withCoord {
			replyPoint(w, geo.At(x.score))
		}
	}
}

// storeMatches stores the matches as a sorted set at the destination, and replies with their number.
func (q *geoQuery) storeMatches(tx *keyspace.Tx, list *scratch.List, w reply.Writer) {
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
