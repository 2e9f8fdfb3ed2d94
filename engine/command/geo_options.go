package command

import (
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/engine/value/geo"
	"strconv"
)

// parse parses the arguments of a search in z. On failure it writes the error and returns false. If z is empty, a
// missing centre member is not an error.
func (q *geoQuery) parse(z *collection.ZSet, args [][]byte, w reply.Writer) bool {
	ok := true
	switch {
	case q.store:
		q.destination = args[1]
	case q.search:
	case !q.byMember:
		if q.shape.Centre, ok = pointArgs(w, args[2:]); ok {
			ok = q.parseRadius(w, args[4:])
		}
	case z.Len() > 0:
		ok = q.setCentreToMember(z, args[2], w) && q.parseRadius(w, args[3:])
	}
	if !ok {
		return false
	}
	for at := q.optionsPos; at < len(args); {
		used := q.parseOption(z, args[at:], w)
		if used == 0 {
			return false
		}
		at += used
	}
	if errMsg := q.validate(args[0]); errMsg != "" {
		w.Error(errMsg)
		return false
	}
	if q.count > 0 && q.order == 0 && !q.any {
		q.order = 1 // COUNT without ANY returns the nearest members
	}
	return true
}

// parseOption parses the option at args[0] and returns the number of arguments consumed. On failure it writes the error
// and returns 0.
func (q *geoQuery) parseOption(z *collection.ZSet, args [][]byte, w reply.Writer) (used int) {
	word, left := args[0], len(args)-1
	ok := true
	switch {
	case isWord(word, "WITHDIST"):
		q.withDist, used = true, 1
	case isWord(word, "WITHHASH"):
		q.withHash, used = true, 1
	case isWord(word, "WITHCOORD"):
		q.withCoord, used = true, 1
	case isWord(word, "ANY"):
		q.any, used = true, 1
	case isWord(word, "ASC"):
		q.order, used = 1, 1
	case isWord(word, "DESC"):
		q.order, used = -1, 1
	case isWord(word, "COUNT") && left >= 1:
		if q.count, ok = intArg(w, args[1]); ok && q.count <= 0 {
			w.Error("ERR COUNT must be > 0")
			ok = false
		}
		used = 2
	case isWord(word, "STORE") && left >= 1 && q.mayStore:
		q.destination, q.storeDist, used = args[1], false, 2
	case isWord(word, "STOREDIST") && left >= 1 && q.mayStore:
		q.destination, q.storeDist, used = args[1], true, 2
	case isWord(word, "STOREDIST") && q.store:
		q.storeDist, used = true, 1
	case q.search:
		used, ok = q.parseSearchOption(z, args, w)
	default:
		w.Error(reply.Syntax)
		ok = false
	}
	if !ok {
		return 0
	}
	return used
}

// parseSearchOption parses one of the GEOSEARCH options FROMMEMBER, FROMLONLAT, BYRADIUS, BYBOX and BYPOLYGON, and returns
// the number of arguments consumed.
func (q *geoQuery) parseSearchOption(z *collection.ZSet, args [][]byte, w reply.Writer) (used int, ok bool) {
	word, left := args[0], len(args)-1
	switch {
	case q.vertices > 0: // a polygon excludes all the others
	case isWord(word, "BYPOLYGON") && left >= 2 && q.acceptsPolygons && !q.hasCentre() && !q.circle && !q.box:
		ok = q.parsePolygon(w, args[1:])
		return 2 + 2*q.vertices, ok
	case isWord(word, "FROMMEMBER") && left >= 1 && !q.fromPoint:
		q.fromMember = true
		return 2, z.Len() == 0 || q.setCentreToMember(z, args[1], w)
	case isWord(word, "FROMLONLAT") && left >= 2 && !q.fromMember:
		q.fromPoint = true
		q.shape.Centre, ok = pointArgs(w, args[1:])
		return 3, ok
	case isWord(word, "BYRADIUS") && left >= 2 && !q.box:
		q.circle = true
		return 3, q.parseRadius(w, args[1:])
	case isWord(word, "BYBOX") && left >= 3 && !q.circle:
		q.box, q.shape.Box = true, true
		return 4, q.parseBox(w, args[1:])
	}
	w.Error(reply.Syntax)
	return 0, false
}

func (q *geoQuery) hasCentre() bool { return q.fromMember || q.fromPoint }

// validate returns the error for missing or incompatible options, or "". name is the command name.
func (q *geoQuery) validate(name []byte) string {
	switch {
	case q.destination != nil && (q.withDist || q.withHash || q.withCoord):
		subject := "STORE option in GEORADIUS"
		if q.store {
			subject = "GEOSEARCHSTORE"
		}
		return "ERR " + subject + " is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
	case q.search && !q.hasCentre() && q.vertices == 0:
		return "ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for " + string(name)
	case q.search && !q.circle && !q.box && q.vertices == 0:
		return "ERR exactly one of BYRADIUS and BYBOX can be specified for " + string(name)
	case q.any && q.count == 0:
		return "ERR the ANY argument requires COUNT argument"
	}
	return ""
}

// setCentreToMember centres the search on a member. If the member does not exist, it writes the error and returns
// false.
func (q *geoQuery) setCentreToMember(z *collection.ZSet, member []byte, w reply.Writer) (ok bool) {
	if q.shape.Centre, ok = memberPosition(z, member); !ok {
		w.Error("ERR could not decode requested zset member")
	}
	return ok
}

// lengthArg parses a distance. On failure it writes the error notNumeric and returns false.
func lengthArg(w reply.Writer, arg []byte, notNumeric string) (float64, bool) {
	length, ok := value.ParseDouble(arg)
	if !ok {
		w.Error(notNumeric)
	}
	return length, ok
}

// parseRadius parses a radius and its unit.
func (q *geoQuery) parseRadius(w reply.Writer, args [][]byte) (ok bool) {
	length, ok := lengthArg(w, args[0], "ERR need numeric radius")
	if !ok {
		return false
	}
	if length < 0 {
		w.Error("ERR radius cannot be negative")
		return false
	}
	if q.unit, ok = geoUnitArg(w, args[1]); !ok {
		return false
	}
	q.shape.Radius = length * q.unit
	return true
}

// parseBox parses the width and height of a box, and their unit.
func (q *geoQuery) parseBox(w reply.Writer, args [][]byte) (ok bool) {
	width, ok := lengthArg(w, args[0], "ERR need numeric width")
	if !ok {
		return false
	}
	height, ok := lengthArg(w, args[1], "ERR need numeric height")
	if !ok {
		return false
	}
	if width < 0 || height < 0 {
		w.Error("ERR height or width cannot be negative")
		return false
	}
	if q.unit, ok = geoUnitArg(w, args[2]); !ok {
		return false
	}
	q.shape.Width, q.shape.Height = width*q.unit, height*q.unit
	return true
}

// maxVertices limits a polygon, because each member near it is tested against all its edges.
const maxVertices = 10_000

// parsePolygon parses the number of vertices, and their longitudes and latitudes. Distances are then in metres.
func (q *geoQuery) parsePolygon(w reply.Writer, args [][]byte) bool {
	count, ok := value.ParseInt(args[0])
	switch {
	case !ok:
		w.Error("ERR invalid number of vertices")
		return false
	case count < 3 || count > int64(len(args)-1)/2:
		w.Error("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices")
		return false
	case count > maxVertices:
		w.Error("ERR GEOSEARCH BYPOLYGON must have at most " + strconv.Itoa(maxVertices) + " vertices")
		return false
	}
	vertices := make([]geo.Point, count)
	for i := range vertices {
		if vertices[i], ok = pointArgs(w, args[1+2*i:]); !ok {
			return false
		}
	}
	q.shape, q.unit, q.vertices = geo.Polygon(vertices), 1, len(vertices)
	return true
}
