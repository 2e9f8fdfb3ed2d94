package geo

// polygon is an area whose edges are straight lines in longitude and latitude, as in Valkey. They never cross the 180th meridian.
type polygon struct {
	vertices []Point
	bounds   area
}

// Polygon returns the shape with the given vertices, which must be on the map. Its centre is their mean on the sphere.
func Polygon(vertices []Point) Shape {
	bounds := area{west: MaxLongitude, south: MaxLatitude, east: -MaxLongitude, north: -MaxLatitude}
	var x, y, z float64
	for _, v := range vertices {
		bounds.west, bounds.east = min(bounds.west, v.Longitude), max(bounds.east, v.Longitude)
		bounds.south, bounds.north = min(bounds.south, v.Latitude), max(bounds.north, v.Latitude)
		longitude, latitude := float64(v.Longitude*radian), float64(v.Latitude*radian)
		x += float64(cosine(latitude) * cosine(longitude))
		y += float64(cosine(latitude) * sine(longitude))
		z += sine(latitude)
	}
	s := Shape{polygon: &polygon{vertices, bounds}}
	s.Centre = Point{arctangent(y, x) / radian, arctangent(z, hypotenuse(x, y)) / radian}
	s.Centre = Point{clamp(s.Centre.Longitude, MaxLongitude), clamp(s.Centre.Latitude, 90)}
	for _, longitude := range []float64{bounds.west, bounds.east} {
		s.Radius = max(s.Radius, Distance(s.Centre, Point{longitude, bounds.south}), Distance(s.Centre, Point{longitude, bounds.north}))
	}
	return s
}

// contains reports whether a ray from p to the east crosses an odd number of edges.
func (g *polygon) contains(p Point) (inside bool) {
	if p.Latitude < g.bounds.south || p.Latitude > g.bounds.north {
		return false
	}
	from := g.vertices[len(g.vertices)-1]
	for _, to := range g.vertices {
		if (to.Latitude > p.Latitude) != (from.Latitude > p.Latitude) {
			offset := float64((from.Longitude-to.Longitude)*(p.Latitude-to.Latitude)) / (from.Latitude - to.Latitude)
			inside = inside != (p.Longitude < offset+to.Longitude)
		}
		from = to
	}
	return inside
}
