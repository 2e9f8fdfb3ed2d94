package command

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/engine/value/geo"
)

// geoCommands operate on geospatial indexes: sorted sets whose scores encode positions (see package geo). The search
// commands are in geo_search.go.
var geoCommands = []Command{
	{
		Name: "GEOADD", Arity: -5, Flags: Write | DenyOOM, Keys: oneKey(RW | Update), Do: geoAdd, Event: "zadd", record: verbatim,
		Group: "geo", Since: "3.2.0", Summary: "Adds members with their longitude and latitude to a geospatial index, or updates their positions.",
		Syntax:     "key [condition{NX|XX}@6.2.0] [change=CH@6.2.0] longitude_latitude_member(longitude:double latitude:double member)...",
		Complexity: "O(M*log(N))",
	},
	{
		Name: "GEODIST", Arity: -4, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: geoDist,
		Group: "geo", Since: "3.2.0", Summary: "Computes the distance between two members of a geospatial index.",
		Syntax: "key member1 member2 [unit{M|KM|FT|MI}]", Complexity: "O(log(N))",
	},
	{
		Name: "GEOHASH", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: geoHash,
		Group: "geo", Since: "3.2.0", Summary: "Returns the positions of members as geohash strings.",
		Syntax: "key member...", Complexity: "O(M*log(N))",
	},
	{
		Name: "GEOPOS", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: geoPos,
		Group: "geo", Since: "3.2.0", Summary: "Returns the longitude and latitude of members of a geospatial index.",
		Syntax: "key member...", Complexity: "O(M*log(N))",
	},
}

// pointArgs parses a longitude and a latitude. On failure it writes the error and returns false.
func pointArgs(w reply.Writer, args [][]byte) (p geo.Point, ok bool) {
	if p.Longitude, ok = scoreArg(w, args[0]); !ok {
		return p, false
	}
	if p.Latitude, ok = scoreArg(w, args[1]); !ok {
		return p, false
	}
	if !p.OnMap() {
		degrees := strings.ReplaceAll(fmt.Sprintf("%f,%f", p.Longitude, p.Latitude), "+Inf", "Inf")
		w.Error("ERR invalid longitude,latitude pair " + strings.ToLower(degrees))
		return p, false
	}
	return p, true
}

// geoUnitArg parses a unit of distance and returns its length in metres. On failure it writes the error and returns
// false.
func geoUnitArg(w reply.Writer, arg []byte) (metres float64, ok bool) {
	switch {
	case isWord(arg, "M"):
		return 1, true
	case isWord(arg, "KM"):
		return 1000, true
	case isWord(arg, "FT"):
		return 0.3048, true
	case isWord(arg, "MI"):
		return 1609.34, true
	}
	w.Error("ERR unsupported unit provided. please use M, KM, FT, MI")
	return 0, false
}

func geoAdd(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	var o zAddOptions
	triples := args[2:]
options:
	for ; len(triples) > 0; triples = triples[1:] {
		switch arg := triples[0]; {
		case isWord(arg, "NX"):
			o.nx = true
		case isWord(arg, "XX"):
			o.xx = true
		case isWord(arg, "CH"):
			o.ch = true
		default:
			break options
		}
	}
	if len(triples)%3 != 0 || o.nx && o.xx || len(triples) == 0 {
		w.Error(reply.Syntax)
		return
	}
	scores := make([]float64, len(triples)/3)
	for i := range scores {
		p, ok := pointArgs(w, triples[3*i:])
		if !ok {
			return
		}
		scores[i] = p.Score()
	}
	z, ok := openZSet(tx, args[1], w)
	if !ok {
		return
	}
	var added, changed int64
	for i, score := range scores {
		if tx.Mode() == keyspace.Trying {
			probeScore(z, triples[3*i+2], score, false)
			continue
		}
		isNew, isChanged := o.put(z, triples[3*i+2], score)
		if isNew {
			added++
		}
		if isChanged {
			changed++
		}
	}
	tx.CountChanges(int(added + changed))
	if o.ch {
		added += changed
	}
	w.Int(added)
}

// memberPosition returns the position of a member. ok is false if the member does not exist.
func memberPosition(z *collection.ZSet, member []byte) (p geo.Point, ok bool) {
	score, ok := z.Score(member)
	if !ok {
		return p, false
	}
	return geo.At(score), true
}

func geoDist(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	unit := 1.0
	switch len(args) {
	case 4:
	case 5:
		var ok bool
		if unit, ok = geoUnitArg(w, args[4]); !ok {
			return
		}
	default:
		w.Error(reply.Syntax)
		return
	}
	z, ok := openZSet(tx, args[1], w)
	if !ok {
		return
	}
	from, ok := memberPosition(z, args[2])
	to, exists := memberPosition(z, args[3])
	if !ok || !exists {
		w.Null()
		return
	}
	replyDistance(w, geo.Distance(from, to)/unit)
}

// replyDistance replies with a distance, rounded to four decimal places.
func replyDistance(w reply.Writer, distance float64) {
	w.Bulk(strconv.AppendFloat(nil, distance, 'f', 4, 64))
}

func geoHash(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replyPerPosition(tx, args, w, func(p geo.Point, ok bool) {
		if !ok {
			w.Null()
			return
		}
		w.BulkString(p.Hash())
	})
}

func geoPos(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replyPerPosition(tx, args, w, func(p geo.Point, ok bool) {
		if !ok {
			w.NullArray()
			return
		}
		replyPoint(w, p)
	})
}

// replyPerPosition replies with an array, and calls answer to write the element for each member in args[2:]. answer
// receives false for a missing member.
func replyPerPosition(tx *keyspace.Tx, args [][]byte, w reply.Writer, answer func(p geo.Point, ok bool)) {
	if !checkType(tx, args[1], value.ZSet, w) {
		return
	}
	z := tx.ZSet(tx.DB(), args[1])
	w.Array(len(args) - 2)
	for _, m := range args[2:] {
		answer(memberPosition(z, m))
	}
}

// replyPoint replies with an array of longitude and latitude.
func replyPoint(w reply.Writer, p geo.Point) {
	w.Array(2)
	replyDegrees(w, p.Longitude)
	replyDegrees(w, p.Latitude)
}

// replyDegrees replies with a coordinate that has up to 17 decimal places and no trailing zeros.
func replyDegrees(w reply.Writer, degrees float64) {
	text := bytes.TrimRight(strconv.AppendFloat(nil, degrees, 'f', 17, 64), "0")
	text = bytes.TrimSuffix(text, []byte("."))
	if string(text) == "-0" {
		text = text[1:]
	}
	reply.Decimal(w, text)
}
