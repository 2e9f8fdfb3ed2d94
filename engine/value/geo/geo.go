// Package geo implements the geohash encoding with which Redis stores locations in sorted sets. A point's score is the number of
// the grid cell that contains it.
//
// The map extends from 180° west to 180° east, and from 85.05112878° south to 85.05112878° north. Both axes are bisected 26 times,
// and the number of bisections is called the depth. Each bisection adds a longitude bit and, below it, a latitude bit to the cell
// number. The resulting 52 bits fit exactly in a float64, and the cells within a larger cell form a contiguous range of scores.
//
// All computations give the same result on every CPU (see trig.go), because commands can store the results of searches.
package geo

import "math"

// The limits of the map, in degrees.
const (
	MaxLongitude = 180
	MaxLatitude  = 85.05112878
)

const (
	// maxDepth is the depth of the cells that scores represent.
	maxDepth    = 26
	earthRadius = 6372797.560856 // metres
	radian      = math.Pi / 180
)

// Point is a location, in degrees.
type Point struct{ Longitude, Latitude float64 }

// OnMap reports whether p is within the limits of the map, and can therefore be stored.
func (p Point) OnMap() bool {
	return p.Longitude >= -MaxLongitude && p.Longitude <= MaxLongitude && p.Latitude >= -MaxLatitude && p.Latitude <= MaxLatitude
}

// grid is a coordinate range, symmetric around zero, that is divided into cells.
type grid struct{ maxLongitude, maxLatitude float64 }

var (
	scoreGrid   = grid{MaxLongitude, MaxLatitude}
	geohashGrid = grid{180, 90} // the range of standard geohash strings
)

// cell returns the number of the cell at the given depth that contains p.
func (g grid) cell(p Point, depth int) uint64 {
	return interleave(intervalIndex(p.Longitude, g.maxLongitude, depth), intervalIndex(p.Latitude, g.maxLatitude, depth))
}

// intervalIndex divides [-limit, limit] into 2^depth equal intervals, and returns the index of the one that contains x.
func intervalIndex(x, limit float64, depth int) uint32 {
	return uint32(float64((x+limit)/(limit+limit)) * float64(uint64(1)<<depth))
}

// area is a bounding box, in degrees.
type area struct{ west, south, east, north float64 }

// area returns the bounding box of a cell at the given depth.
func (g grid) area(cell uint64, depth int) (a area) {
	longitude, latitude := deinterleave(cell)
	a.west, a.east = intervalBounds(longitude, g.maxLongitude, depth)
	a.south, a.north = intervalBounds(latitude, g.maxLatitude, depth)
	return a
}

// intervalBounds returns the ends of an interval of intervalIndex.
func intervalBounds(index uint32, limit float64, depth int) (low, high float64) {
	share := math.Float64frombits(uint64(1023-depth) << 52) // 2^-depth, by which a multiplication is exact
	low = -limit + float64(float64(index)*share*(limit+limit))
	high = -limit + float64(float64(uint64(index)+1)*share*(limit+limit))
	return low, high
}

// spreadBits moves bit i of x to bit 2i of the result.
func spreadBits(x uint32) uint64 {
	b := uint64(x)
	b = (b | b<<16) & 0x0000ffff0000ffff
	b = (b | b<<8) & 0x00ff00ff00ff00ff
	b = (b | b<<4) & 0x0f0f0f0f0f0f0f0f
	b = (b | b<<2) & 0x3333333333333333
	return (b | b<<1) & 0x5555555555555555
}

// gatherBits is the inverse of spreadBits. It ignores the odd bits of b.
func gatherBits(b uint64) uint32 {
	b &= 0x5555555555555555
	b = (b | b>>1) & 0x3333333333333333
	b = (b | b>>2) & 0x0f0f0f0f0f0f0f0f
	b = (b | b>>4) & 0x00ff00ff00ff00ff
	b = (b | b>>8) & 0x0000ffff0000ffff
	return uint32(b | b>>16)
}

// interleave returns the cell number for two interval indexes, with the longitude in the odd bits.
func interleave(longitude, latitude uint32) uint64 {
	return spreadBits(longitude)<<1 | spreadBits(latitude)
}

func deinterleave(cell uint64) (longitude, latitude uint32) {
	return gatherBits(cell >> 1), gatherBits(cell)
}

// Score returns the sorted-set score of p, which must be on the map.
func (p Point) Score() float64 { return float64(scoreGrid.cell(p, maxDepth)) }

// At returns the centre of the cell that score represents. A score that is not a geohash yields a valid but meaningless point.
func At(score float64) Point {
	a := scoreGrid.area(scoreToCell(score), maxDepth)
	return Point{clamp((a.west+a.east)/2, MaxLongitude), clamp((a.south+a.north)/2, MaxLatitude)}
}

// scoreToCell converts a score to a cell number. The conversion of out-of-range values depends on the CPU in Go, so this function
// spells out the results that redis-server gets on x86-64.
func scoreToCell(score float64) uint64 {
	switch {
	case score >= 1<<64:
		return 0
	case score >= 0:
		return uint64(score)
	case score >= -1<<63:
		return uint64(int64(score))
	}
	return 1 << 63
}

// clamp restricts x to [-limit, limit].
func clamp(x, limit float64) float64 { return max(-limit, min(limit, x)) }

// Hash returns p as a standard geohash of 11 characters. The last character is always '0', because a score has too few bits for it.
func (p Point) Hash() string {
	const alphabet = "0123456789bcdefghjkmnpqrstuvwxyz"
	cell := geohashGrid.cell(p, maxDepth)
	text := []byte("00000000000")
	for i := range text[:10] {
		text[i] = alphabet[cell>>(47-5*i)&31]
	}
	return string(text)
}

// Distance returns the great-circle distance between a and b in metres, by the haversine formula.
func Distance(a, b Point) float64 { return distanceFrom(a, cosine(float64(a.Latitude*radian)), b) }

// distanceFrom is Distance, given the cosine of a's latitude.
func distanceFrom(a Point, cosLatitude float64, b Point) float64 {
	v := sine((float64(b.Longitude*radian) - float64(a.Longitude*radian)) / 2)
	if v == 0 {
		return meridianDistance(a.Latitude, b.Latitude)
	}
	from, to := float64(a.Latitude*radian), float64(b.Latitude*radian)
	u := sine((to - from) / 2)
	h := float64(u*u) + float64(float64(float64(cosLatitude*cosine(to))*v)*v)
	return 2 * earthRadius * arcsine(math.Sqrt(h))
}

// meridianDistance returns the distance between two latitudes along a meridian, in metres.
func meridianDistance(a, b float64) float64 {
	return earthRadius * math.Abs(float64(b*radian)-float64(a*radian))
}
