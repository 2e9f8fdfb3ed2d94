package geo

import "math"

// Shape is the area of a search: a circle, an axis-aligned box or a Polygon around Centre.
type Shape struct {
	Centre Point
	// Radius is the radius of the circle, in metres.
	Radius float64
	// Box selects a box of Width by Height metres instead of a circle.
	Box           bool
	Width, Height float64

	polygon *polygon // nil for the other shapes; Radius then reaches the corners of its bounding box
}

// Range is the half-open range of scores [From, To).
type Range struct{ From, To float64 }

const (
	mercatorMax = 20037726.37 // half the length of the equator in the Mercator projection, in metres
	scoreBits   = 2 * maxDepth
)

// Distance returns the distance of p from the centre in metres, and reports whether p is within the shape. The distance is
// meaningful only if it is.
func (s *Shape) Distance(p Point) (metres float64, within bool) {
	if s.polygon != nil {
		if !s.polygon.contains(p) {
			return 0, false
		}
		return Distance(s.Centre, p), true
	}
	if !s.Box {
		metres = Distance(s.Centre, p)
		return metres, metres <= s.Radius
	}
	if meridianDistance(p.Latitude, s.Centre.Latitude) > s.Height/2 || Distance(p, Point{s.Centre.Longitude, p.Latitude}) > s.Width/2 {
		return 0, false
	}
	return Distance(s.Centre, p), true
}

// bounds returns the shape's bounding box. The range of longitudes is computed at the edge nearer to the pole, where it is widest.
func (s *Shape) bounds() (a area) {
	if s.polygon != nil {
		return s.polygon.bounds
	}
	height, width := s.Radius, s.Radius
	if s.Box {
		height, width = s.Height/2, s.Width/2
	}
	deltaLatitude := height / earthRadius / radian
	a.south, a.north = s.Centre.Latitude-deltaLatitude, s.Centre.Latitude+deltaLatitude
	edge := a.north
	if s.Centre.Latitude < 0 {
		edge = a.south
	}
	deltaLongitude := width / earthRadius / cosine(clamp(edge, 180)*radian) / radian
	a.west, a.east = s.Centre.Longitude-deltaLongitude, s.Centre.Longitude+deltaLongitude
	return a
}

// searchDepth estimates the greatest depth at which a block of 3×3 cells covers the shape.
func (s *Shape) searchDepth() int {
	radius := s.Radius
	if s.Box {
		radius = math.Sqrt(float64(s.Width/2*(s.Width/2)) + float64(s.Height/2*(s.Height/2)))
	}
	if radius == 0 {
		return maxDepth
	}
	n := 1
	for ; radius < mercatorMax; radius *= 2 {
		n++
	}
	n -= 2
	switch latitude := math.Abs(s.Centre.Latitude); { // cells are narrower near the poles
	case latitude > 80:
		n -= 2
	case latitude > 66:
		n--
	}
	return max(1, min(maxDepth, n))
}

// neighbourOffsets are the offsets from a cell to itself and its eight neighbours, in the order in which Redis searches them.
var neighbourOffsets = [...]struct{ east, north int }{{0, 0}, {0, 1}, {0, -1}, {1, 0}, {-1, 0}, {1, 1}, {-1, 1}, {1, -1}, {-1, -1}}

// Ranges returns ranges of scores that together contain all points within the shape, in the order in which Redis searches them.
// They may also contain points outside it.
func (s *Shape) Ranges() (list []Range) {
	bounds, depth := s.bounds(), s.searchDepth()
	if depth > 1 && s.exceedsNeighbours(bounds, depth) {
		depth--
	}
	for s.polygon != nil && depth > 1 && s.exceedsNeighbours(bounds, depth) { // its centre may be far from the middle
		depth--
	}
	middle := s.middleCell(depth)
	middleArea := scoreGrid.area(middle, depth)
	last := middle
	for _, offset := range neighbourOffsets {
		if depth >= 2 && (offset.north < 0 && middleArea.south < bounds.south || offset.north > 0 && middleArea.north > bounds.north ||
			offset.east < 0 && middleArea.west < bounds.west || offset.east > 0 && middleArea.east > bounds.east) {
			continue
		}
		cell := neighbour(middle, depth, offset.east, offset.north)
		if cell == last && last != middle { // with very large cells, two neighbours can be the same cell
			continue
		}
		last = cell
		shift := scoreBits - 2*depth
		list = append(list, Range{float64(cell << shift), float64((cell + 1) << shift)})
	}
	return list
}

// middleCell returns the cell that contains the centre. That of a polygon may be off the map, and then yields the nearest cell.
func (s *Shape) middleCell(depth int) uint64 {
	const margin = 1e-9 // less than a cell
	if s.polygon == nil {
		return scoreGrid.cell(s.Centre, depth)
	}
	return scoreGrid.cell(Point{clamp(s.Centre.Longitude, MaxLongitude-margin), clamp(s.Centre.Latitude, MaxLatitude-margin)}, depth)
}

// exceedsNeighbours reports whether bounds extends beyond the neighbours of the cell that contains the centre.
func (s *Shape) exceedsNeighbours(bounds area, depth int) bool {
	middle := s.middleCell(depth)
	at := func(east, north int) area { return scoreGrid.area(neighbour(middle, depth, east, north), depth) }
	return at(0, 1).north < bounds.north || at(0, -1).south > bounds.south || at(1, 0).east < bounds.east || at(-1, 0).west > bounds.west
}

// neighbour returns the cell at the given offset from cell, wrapping around at the edges of the map. Points exactly on the eastern
// or northern edge have cells of their own, and a move along such an edge stays on it.
func neighbour(cell uint64, depth, east, north int) uint64 {
	longitude, latitude := deinterleave(cell)
	mask := uint32(1)<<depth - 1
	if east != 0 {
		longitude = (longitude + uint32(east)) & mask
	}
	if north != 0 {
		latitude = (latitude + uint32(north)) & mask
	}
	return interleave(longitude, latitude)
}
